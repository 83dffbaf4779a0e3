//! The instance's name server. It answers for services, and forwards what the egress policy allows.

use super::addresses::Target;
use super::{CapturedNetwork, DNS_PORT};
use crate::outbound::http::egress::{NamePolicy, resolve};
use crate::outbound::mesh::ResolvedName;
use crate::outbound::names::MeshName;
use atoll_model::Reason;
use atoll_stats::connections::LinkProtocol;
use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{PTR, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const TTL_S: u32 = 30;
/// Instances come and go, unlike virtual addresses.
const INSTANCES_TTL_S: u32 = 2;
/// For a response without EDNS (RFC 1035).
const UDP_BYTES_MAX: usize = 512;
/// For each of the host's name servers. Clients wait five seconds.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// As many as the C library uses.
const UPSTREAMS_MAX: usize = 3;
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// How a query is answered.
enum Resolution {
    /// With a virtual address, or without records for other types.
    Virtual(Target),
    /// With the addresses of a name of the instance itself, to which programs bind.
    Own(Vec<Ipv4Addr>),
    /// With PTR records.
    Names(Vec<String>),
    /// With an SRV record for each instance, and their port.
    Instances(Vec<MeshName>, u16),
    Empty(ResponseCode),
    /// With the response of one of the host's name servers.
    Forwarded(Vec<u8>),
}

pub(super) async fn serve_stream(network: &CapturedNetwork, mut stream: TcpStream) {
    while let Ok(Ok(query)) = timeout(STREAM_IDLE_TIMEOUT, read_message(&mut stream)).await {
        let Some(response) = answer(network, &query, Transport::Tcp).await else { return };
        if !matches!(timeout(STREAM_IDLE_TIMEOUT, write_message(&mut stream, &response)).await, Ok(Ok(()))) {
            return;
        }
    }
}

/// The response to a query; `None` for what is no query.
pub(super) async fn answer(network: &CapturedNetwork, bytes: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let query =
        Message::from_vec(bytes).ok().filter(|query| query.metadata.message_type == MessageType::Query)?;
    let mut response = Message::response(query.metadata.id, query.metadata.op_code);
    response.metadata.recursion_desired = query.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    let ([question], OpCode::Query) = (&query.queries[..], query.metadata.op_code) else {
        response.metadata.response_code = ResponseCode::NotImp;
        return response.to_vec().ok();
    };
    response.add_query(question.clone());
    let name = question.name().to_ascii().trim_end_matches('.').to_ascii_lowercase();
    let record = |ttl, data| Record::from_rdata(question.name().clone(), ttl, data);
    let resolution = match local_resolution(network, &name, question.query_type()).await {
        Some(resolution) => resolution,
        None => upstream_resolution(&name, bytes, transport).await,
    };
    response.metadata.response_code = match resolution {
        Resolution::Instances(names, port) => {
            let names = names.iter().filter_map(|name| Name::from_ascii(format!("{name}.")).ok());
            response.add_answers(
                names.map(|name| record(INSTANCES_TTL_S, RData::SRV(SRV::new(0, 1, port, name)))),
            );
            ResponseCode::NoError
        }
        Resolution::Virtual(_) | Resolution::Own(_) if question.query_type() != RecordType::A => {
            ResponseCode::NoError
        }
        Resolution::Own(addresses) => {
            response.add_answers(
                addresses.into_iter().map(|address| record(INSTANCES_TTL_S, RData::A(address.into()))),
            );
            ResponseCode::NoError
        }
        Resolution::Names(names) => {
            let names = names.iter().filter_map(|name| Name::from_ascii(format!("{name}.")).ok());
            response.add_answers(names.map(|name| record(TTL_S, RData::PTR(PTR(name)))));
            if response.answers.is_empty() { ResponseCode::NXDomain } else { ResponseCode::NoError }
        }
        Resolution::Virtual(target) => match network.addresses.borrow_mut().address(target) {
            Some(address) => {
                response.add_answer(record(TTL_S, RData::A(address.into())));
                ResponseCode::NoError
            }
            None => ResponseCode::ServFail,
        },
        Resolution::Empty(code) => code,
        Resolution::Forwarded(response) => {
            network.caller.telemetry.names.note(&name, &response);
            return Some(response);
        }
    };
    let bytes = response.to_vec().ok()?;
    if matches!(transport, Transport::Tcp) || bytes.len() <= UDP_BYTES_MAX {
        return Some(bytes);
    }
    // The client asks again over TCP.
    response.answers.clear();
    response.metadata.truncation = true;
    response.to_vec().ok()
}

/// Returns `None` if the host's name servers are to be asked.
async fn local_resolution(network: &CapturedNetwork, name: &str, kind: RecordType) -> Option<Resolution> {
    let (caller, missing) = (&network.caller, Resolution::Empty(ResponseCode::NXDomain));
    let own = &caller.own;
    // An alias or a hostname may be a public domain, whose other records mail servers and ACME clients need.
    let is_public_record = name.contains('.')
        && !name.ends_with(".internal")
        && !matches!(kind, RecordType::A | RecordType::AAAA | RecordType::PTR);
    if let Some(identity) = network.identity.as_ref().filter(|_| !is_public_record) {
        let resolution = match kind {
            RecordType::SRV => None,
            RecordType::PTR => identity.reverse_names(network, name).map(Resolution::Names),
            _ => identity.addresses(network, name, kind == RecordType::A).await.map(Resolution::Own),
        };
        if resolution.is_some() {
            return resolution;
        }
    }
    let policy = caller.egress.borrow().name_policy(name);
    if let Some(mesh_name) = caller.mesh_name(name).filter(|_| !is_public_record) {
        let (host, name) = (name, mesh_name);
        let found = match kind {
            RecordType::SRV => {
                let found = caller.mesh.instances(&name).await;
                found.map(|found| found.map(|(names, port)| Resolution::Instances(names, port)))
            }
            _ if Some(&name) == network.own_name.as_ref() => {
                return Some(Resolution::Own(vec![Ipv4Addr::LOCALHOST]));
            }
            _ => {
                let resolution = |ResolvedName { name, has_service_address }| {
                    // An instance must have one address by all of its names, or its peers take it for two.
                    let is_service = has_service_address && network.identity.is_some();
                    let name = if is_service { name.cluster.into() } else { name };
                    Resolution::Virtual(Target::Service(name))
                };
                caller.mesh.resolve(own, &name, &caller.metrics).await.map(|found| found.map(resolution))
            }
        };
        match found {
            Ok(Some(resolution)) => return Some(resolution),
            Ok(None) if name.cluster.app == own.app => return Some(missing),
            // Clouds have names of this form too.
            Ok(None) => {}
            Err(_no_gateway)
                if policy == NamePolicy::Open
                    && name.cluster.app != own.app
                    && resolve(host, 0).await.is_some() => {}
            Err(_no_gateway) => return Some(Resolution::Empty(ResponseCode::ServFail)),
        }
    }
    if name.ends_with(&format!(".{}.internal", own.app)) {
        return Some(missing);
    }
    Some(match (policy, kind) {
        (NamePolicy::Refused, _) => {
            caller.refusals.note(name, "it is not in the service's `egress`");
            // Clients ask for AAAA as well, and other types lead to no connection.
            if kind == RecordType::A {
                caller.telemetry.meter_egress(name, 0, LinkProtocol::Dns).failed(Reason::EgressRefused);
            }
            missing
        }
        // RFC 6761, section 6.3. Most C libraries leave these names to the name server.
        (NamePolicy::Open, _) if name.ends_with(".localhost") => Resolution::Own(vec![Ipv4Addr::LOCALHOST]),
        // The network has no IPv6 beyond loopback.
        (_, RecordType::AAAA) => Resolution::Empty(ResponseCode::NoError),
        (NamePolicy::Unchecked, RecordType::A) => Resolution::Virtual(Target::Host(name.to_owned())),
        (NamePolicy::Listed, RecordType::A) if resolve(name, 0).await.is_some() => {
            Resolution::Virtual(Target::Host(name.to_owned()))
        }
        _ => return None,
    })
}

/// The instance's network has only IPv4. So a name with only IPv6 addresses gets a virtual one, and the sidecar connects.
async fn upstream_resolution(name: &str, query: &[u8], transport: Transport) -> Resolution {
    let Some(response) = forward(query, transport).await else {
        return Resolution::Empty(ResponseCode::ServFail);
    };
    // With the final dot, the host's search domains are not tried.
    if lacks_ipv4(&response) && resolve(&format!("{name}."), 0).await.is_some() {
        return Resolution::Virtual(Target::Host(name.to_owned()));
    }
    Resolution::Forwarded(response)
}

/// Whether a response says that the name exists, but has no A record (NODATA, RFC 2308).
fn lacks_ipv4(response: &[u8]) -> bool {
    Message::from_vec(response).is_ok_and(|response| {
        response.metadata.response_code == ResponseCode::NoError
            && !response.metadata.truncation
            && response.queries.iter().any(|question| question.query_type() == RecordType::A)
            && response.answers.iter().all(|record| record.record_type() != RecordType::A)
    })
}

/// Asks the host's name servers in turn.
async fn forward(query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    for server in name_servers(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default()) {
        if let Ok(Ok(response)) = timeout(UPSTREAM_TIMEOUT, exchange(server, query, transport)).await {
            return Some(response);
        }
    }
    None
}

async fn exchange(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if let Transport::Tcp = transport {
        let mut stream = TcpStream::connect(server).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream).await;
    }
    let any =
        if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = Vec::with_capacity(usize::from(u16::MAX));
    // Only the response has the query's id.
    while response.get(..2) != query.get(..2) {
        response.clear();
        socket.recv_buf(&mut response).await?;
    }
    Ok(response)
}

/// Without any, the C library asks this machine.
fn name_servers(resolv_conf: &str) -> Vec<SocketAddr> {
    let address =
        |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse::<IpAddr>().ok();
    let mut addresses: Vec<IpAddr> = resolv_conf.lines().filter_map(address).take(UPSTREAMS_MAX).collect();
    addresses.extend(addresses.is_empty().then_some(IpAddr::from(Ipv4Addr::LOCALHOST)));
    addresses.into_iter().map(|ip| SocketAddr::new(ip, DNS_PORT)).collect()
}

async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    stream.write_all(&atoll_proxy::http::datagrams::frame(message)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::Query;
    use hickory_proto::rr::rdata::CNAME;

    #[test]
    fn only_an_existing_name_without_an_a_record_lacks_ipv4() {
        let name = Name::from_ascii("db.example.").unwrap();
        let (alias, address) = (RData::CNAME(CNAME(name.clone())), RData::A(Ipv4Addr::LOCALHOST.into()));
        for (kind, code, answers, expected) in [
            (RecordType::A, ResponseCode::NoError, vec![], true),
            (RecordType::A, ResponseCode::NoError, vec![alias.clone()], true),
            (RecordType::A, ResponseCode::NoError, vec![alias, address], false),
            (RecordType::A, ResponseCode::NXDomain, vec![], false),
            (RecordType::MX, ResponseCode::NoError, vec![], false),
        ] {
            let mut response = Message::response(1, OpCode::Query);
            response.metadata.response_code = code;
            response.add_query(Query::query(name.clone(), kind));
            response.add_answers(answers.into_iter().map(|data| Record::from_rdata(name.clone(), 1, data)));
            assert_eq!(lacks_ipv4(&response.to_vec().unwrap()), expected, "{response:?}");
        }
    }

    #[test]
    fn name_servers_are_those_of_the_c_library() {
        let of = |text| name_servers(text).iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(
            of("# nameserver 10.0.0.9\nnameserver\t10.0.0.1 # a\r\nnameserver ::1\n"),
            ["10.0.0.1:53", "[::1]:53"]
        );
        assert_eq!(of("search example.com\n"), ["127.0.0.1:53"]);
    }
}
