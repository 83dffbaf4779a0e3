//! Requests and connections on their way to instances.

pub(crate) mod balancing;
pub(crate) mod behind_proxies;
pub(crate) mod caching;
pub(crate) mod clients;
pub(crate) mod datagrams;
pub(crate) mod egress_rules;
pub(crate) mod explain_agrees;
mod extensions;
mod filters;
pub(crate) mod grpc_service;
pub(crate) mod http3;
pub(crate) mod isolated_networks;
pub(crate) mod limits;
pub(crate) mod overload;
pub(crate) mod ports;
pub(crate) mod replay;
pub(crate) mod resumption;
pub(crate) mod routes;
pub(crate) mod service_names;
pub(crate) mod source_addresses;
pub(crate) mod sticky;
pub(crate) mod tcp_service;
pub(crate) mod transparency;
pub(crate) mod websockets;
pub(crate) mod xds;
