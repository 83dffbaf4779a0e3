//! Reads the DNS records that users write, one by one or as a zone file. The CLI uses it without the name server.

pub mod entry;
mod words;
pub mod zone_file;
