//! Serves the platform's zone, and the domains that are delegated to it, authoritatively over UDP and TCP.
//! `<app>.<zone>` resolves to the addresses of the edges.
//!
//! * `names`, `edges`, `near`, `delegated`, `zone`: an immutable snapshot of what is served. [`answer`]: answers a question
//!   from it. `sign`: signs answers. `respond`: the same for encoded messages. None of them does I/O.
//! * `book`: what the node knows, from which zones are built; `follow` updates it from gossip.
//! * `server`: the sockets, with their limits.
//!
//! The server does not resolve, transfer or accept updates. It refuses what is in none of its zones.
//! Once an edge is known, an existing name always has an address: if no edge is known to be healthy, all are returned.
//!
//! hickory-proto parses and encodes the messages. The sockets are implemented here, because hickory-server would start
//! a task for every packet without a limit, accept any number of connections, and log every answer.

mod answer;
mod book;
mod config;
mod delegated;
mod edges;
mod follow;
mod limit;
mod lookup;
mod metrics;
mod names;
mod near;
mod respond;
mod server;
mod sign;
#[cfg(test)]
mod testing;
pub mod update;
mod zone;

pub use answer::{Question, answer};
pub use atoll_dns_records::entry;
pub use config::Config;
pub use delegated::{DelegatedZone, Delegations, challenge_label};
pub use follow::Handles;
pub use lookup::Answer;
pub use lookup::{LookupResult, NameContent};
pub use names::Names;
pub use near::Networks;
pub use server::{BoundServer, bind};
pub use sign::{KeyError, ZoneKey};
pub use zone::{NameServer, OriginError, Zone, delegation_servers, origin};
