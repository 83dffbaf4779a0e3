//! Answers questions: a pure function of the zone.

use crate::delegated::DelegatedZone;
use crate::edges::EdgeAddresses;
use crate::lookup::Answer;
use crate::lookup::{LookupResult, NEGATIVE_TTL, NameContent};
use crate::names::{Existence, key};
use crate::zone::{ADDRESS_TTL, CHALLENGE_TTL, NameServer, ZONE_TTL, Zone};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::svcb::{Alpn, SVCB, SvcParamKey, SvcParamValue};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, HINFO, HTTPS, NS, SOA, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use std::net::IpAddr;

/// What a client asks.
#[derive(Debug, Clone, Copy)]
pub struct Question<'q> {
    /// The name, as the client wrote it.
    pub name: &'q Name,
    /// The type of the records.
    pub kind: RecordType,
    /// The class of the records.
    pub class: DNSClass,
    /// The client's region, if the operator's table has it.
    pub region: Option<&'q str>,
    /// Whether the answer gets signed: only signatures need the types that a name has.
    pub is_signed: bool,
}

/// The zone that answers a question: the platform's own, or a delegated domain.
#[derive(Debug, Clone, Copy)]
enum Authority<'z> {
    Platform,
    Delegated(&'z DelegatedZone),
}

/// Answers a question. Owner names keep the client's spelling.
#[must_use]
pub fn answer(zone: &Zone, question: &Question<'_>) -> Answer {
    let Question { name, kind, class, .. } = *question;
    if !matches!(class, DNSClass::IN | DNSClass::ANY) || matches!(kind, RecordType::AXFR | RecordType::IXFR) {
        return Answer::error(ResponseCode::Refused);
    }
    let Some(authority) = authority(zone, name, kind) else { return Answer::error(ResponseCode::Refused) };
    let found = match authority {
        Authority::Platform => zone.find(name),
        Authority::Delegated(delegated) => zone.delegated.find(delegated, name, &zone.origin),
    };
    let of = |content| Lookup { zone, authority, question, content };
    match found {
        LookupResult::Unknown => Answer::error(ResponseCode::ServFail),
        LookupResult::Absent if !zone.known => Answer::error(ResponseCode::ServFail),
        LookupResult::Absent => of(NameContent::default()).nothing(ResponseCode::NXDomain),
        LookupResult::Here(content) => of(content).answer(),
    }
}

/// The closest zone to a name. The DS records of a zone are in the one above it (RFC 4035, section 3.1.4.1).
fn authority<'z>(zone: &'z Zone, name: &Name, kind: RecordType) -> Option<Authority<'z>> {
    let closest = |name: &Name| {
        if zone.origin.zone_of(name) {
            return Some(Authority::Platform);
        }
        zone.delegated.closest(&key(name)).map(|delegated| Authority::Delegated(delegated))
    };
    let found = closest(name)?;
    if kind == RecordType::DS && *name == *found.origin(zone) {
        return Some(closest(&name.base_name()).unwrap_or(found));
    }
    Some(found)
}

impl Authority<'_> {
    const fn origin<'a>(&'a self, zone: &'a Zone) -> &'a Name {
        match self {
            Self::Platform => &zone.origin,
            Self::Delegated(delegated) => &delegated.origin,
        }
    }
}

/// A question with what was found at its name.
struct Lookup<'l> {
    zone: &'l Zone,
    authority: Authority<'l>,
    question: &'l Question<'l>,
    content: NameContent<'l>,
}

/// No edge is known yet.
struct NoEdges;

impl Lookup<'_> {
    fn answer(&self) -> Answer {
        let Question { name, kind, .. } = *self.question;
        // RFC 8482: a full answer would mostly help amplification attacks.
        if kind == RecordType::ANY && !self.is_empty() {
            let nothing = RData::HINFO(HINFO::new("RFC8482".to_owned(), String::new()));
            return self.records(vec![Record::from_rdata(name.clone(), ZONE_TTL, nothing)]);
        }
        let alias = self.set(RecordType::CNAME).unwrap_or_default();
        if !alias.is_empty() {
            return self.records(alias);
        }
        match self.set(kind) {
            // A resolver would cache an empty answer; after SERVFAIL it asks another server.
            Err(NoEdges) => Answer::error(ResponseCode::ServFail),
            Ok(records) if records.is_empty() => self.nothing(ResponseCode::NoError),
            Ok(records) if kind == RecordType::NS => {
                Answer { additionals: self.glue(), ..self.records(records) }
            }
            Ok(records) => self.records(records),
        }
    }

    fn is_empty(&self) -> bool {
        self.content == NameContent::default()
    }

    fn records(&self, answers: Vec<Record>) -> Answer {
        let zone = Some(self.authority.origin(self.zone).clone());
        Answer { authoritative: true, answers, zone, ..Answer::error(ResponseCode::NoError) }
    }

    /// A negative answer: the name does not exist, or has no records of this type.
    fn nothing(&self, code: ResponseCode) -> Answer {
        let origin = self.authority.origin(self.zone).clone();
        let soa = Record::from_rdata(origin, NEGATIVE_TTL, RData::SOA(self.soa()));
        let missing = self.question.is_signed.then(|| self.types());
        Answer { code, authorities: vec![soa], missing, ..self.records(vec![]) }
    }

    /// The types that the name has.
    fn types(&self) -> Vec<RecordType> {
        const MADE: [RecordType; 11] = [
            RecordType::A,
            RecordType::NS,
            RecordType::CNAME,
            RecordType::SOA,
            RecordType::TXT,
            RecordType::AAAA,
            RecordType::DS,
            RecordType::DNSKEY,
            RecordType::CDS,
            RecordType::CDNSKEY,
            RecordType::HTTPS,
        ];
        let made = MADE.into_iter().filter(|kind| self.set(*kind).is_ok_and(|set| !set.is_empty()));
        made.chain(self.content.set.iter().map(Record::record_type)).collect()
    }

    /// The records of a type.
    fn set(&self, kind: RecordType) -> Result<Vec<Record>, NoEdges> {
        let Self { zone, content, question, .. } = self;
        let record = |ttl, data| Record::from_rdata(question.name.clone(), ttl, data);
        let mut records: Vec<Record> = Vec::new();
        match kind {
            RecordType::A | RecordType::AAAA => {
                let is_asked = |address: &&IpAddr| address.is_ipv4() == (kind == RecordType::A);
                let servers = content.servers.iter().filter(is_asked);
                records.extend(servers.map(|address| record(ADDRESS_TTL, address_data(*address))));
                if content.is_host {
                    let edges = self.edges()?;
                    let v4 = edges.v4.iter().copied().map(IpAddr::V4);
                    let all: Vec<IpAddr> = v4.chain(edges.v6.iter().copied().map(IpAddr::V6)).collect();
                    let asked = all.iter().filter(is_asked);
                    records.extend(asked.map(|address| record(ADDRESS_TTL, address_data(*address))));
                }
            }
            RecordType::HTTPS if content.is_host && !self.has_own(kind) => {
                self.edges()?;
                records.push(record(ADDRESS_TTL, RData::HTTPS(HTTPS(self.protocols()))));
            }
            RecordType::TXT => {
                let texts = content.texts.iter().filter_map(|value| TXT::try_from((*value).to_owned()).ok());
                records.extend(texts.map(|text| record(CHALLENGE_TTL, RData::TXT(text))));
            }
            RecordType::CNAME => {
                records.extend(
                    content.alias.iter().map(|to| record(ADDRESS_TTL, RData::CNAME(CNAME(to.clone())))),
                );
            }
            RecordType::SOA if content.is_apex => records.push(record(ZONE_TTL, RData::SOA(self.soa()))),
            RecordType::NS if content.is_apex => {
                let servers = self.name_servers().into_iter();
                records.extend(servers.map(|server| record(ZONE_TTL, RData::NS(NS(server.name)))));
                if records.is_empty() {
                    return Err(NoEdges);
                }
            }
            RecordType::DNSKEY | RecordType::CDS | RecordType::CDNSKEY if content.is_apex => {
                let key = zone.key.as_ref().and_then(|key| key.records(self.authority.origin(zone), kind));
                records.extend(key.map(|data| record(ZONE_TTL, data)));
            }
            // The zone below is this platform's too.
            RecordType::DS if self.is_cut() => {
                let key = zone.key.as_ref().and_then(|key| key.records(question.name, kind));
                records.extend(key.map(|data| record(ZONE_TTL, data)));
            }
            _ => {}
        }
        let own = content.set.iter().filter(|record| record.record_type() == kind);
        records.extend(own.map(|own| record(own.ttl, own.data.clone())));
        Ok(records)
    }

    /// Whether the domain's owner has set records of this type.
    fn has_own(&self, kind: RecordType) -> bool {
        self.content.set.iter().any(|record| record.record_type() == kind)
    }

    fn soa(&self) -> SOA {
        let primary = self.name_servers().into_iter().next().map(|server| server.name);
        self.zone.soa(primary)
    }

    /// Whether another zone of the platform begins at the name.
    fn is_cut(&self) -> bool {
        let name = self.question.name;
        *name != *self.authority.origin(self.zone)
            && (*name == self.zone.origin
                || self.zone.delegated.closest(&key(name)).is_some_and(|zone| zone.origin == *name))
    }

    /// What selects the edges that serve the name, directly or by a wildcard, if those are not all.
    fn advertised(&self) -> Option<&Vec<String>> {
        let advertised = &self.zone.advertised;
        if advertised.is_empty() {
            return None;
        }
        let own = key(self.question.name);
        advertised.get(&own).or_else(|| advertised.get(&format!("*.{}", own.split_once('.')?.1)))
    }

    /// The addresses of the edges, for this client.
    fn edges(&self) -> Result<&EdgeAddresses, NoEdges> {
        let Zone { serving, serving_near, .. } = self.zone;
        let some = self.advertised().and_then(|select| self.zone.serving_some.get(select));
        let (serving, near) =
            some.map_or((serving, serving_near), |some| (&some.serving, &some.serving_near));
        let edges = self.question.region.and_then(|region| near.get(region)).unwrap_or(serving);
        if edges.is_empty() { Err(NoEdges) } else { Ok(edges) }
    }

    /// The protocols of a virtual host, so that browsers begin with HTTP/3 (RFC 9460).
    fn protocols(&self) -> SVCB {
        let name = self.question.name;
        let http3 = self.zone.http3 && self.zone.without_http3.find(name) != Existence::Host;
        let names = if http3 { &["h3", "h2"][..] } else { &["h2"] };
        let alpn = Alpn(names.iter().map(ToString::to_string).collect());
        SVCB::new(1, Name::root(), vec![(SvcParamKey::Alpn, SvcParamValue::Alpn(alpn))])
    }

    fn name_servers(&self) -> Vec<NameServer> {
        match self.authority {
            Authority::Platform => self.zone.servers.clone(),
            Authority::Delegated(delegated) => self.zone.servers_for(&delegated.org_key),
        }
    }

    fn glue(&self) -> Vec<Record> {
        let of = |server: NameServer| {
            let record =
                |address: &IpAddr| Record::from_rdata(server.name.clone(), ZONE_TTL, address_data(*address));
            server.addresses.iter().map(record).collect::<Vec<_>>()
        };
        self.name_servers().into_iter().flat_map(of).collect()
    }
}

const fn address_data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(v4) => RData::A(A(v4)),
        IpAddr::V6(v6) => RData::AAAA(AAAA(v6)),
    }
}

#[cfg(test)]
mod tests;
