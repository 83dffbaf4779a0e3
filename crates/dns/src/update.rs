//! Changes records at another name server (RFC 2136), signed with TSIG (RFC 8945).

use data_encoding::BASE64;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType, TSigner};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum difference between the clocks of both sides, s, as in most servers.
const FUDGE_S: u16 = 300;

/// The records that the other server is to have: by name and type, with their lifetime.
pub type RecordSets = BTreeMap<(String, SetKind), Vec<String>>;

/// The types that are published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SetKind {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// What a CA looks for.
    Txt,
}

impl SetKind {
    const fn record_type(self) -> RecordType {
        match self {
            Self::A => RecordType::A,
            Self::Aaaa => RecordType::AAAA,
            Self::Txt => RecordType::TXT,
        }
    }

    const fn ttl(self) -> u32 {
        match self {
            Self::A | Self::Aaaa => crate::zone::ADDRESS_TTL,
            Self::Txt => crate::zone::CHALLENGE_TTL,
        }
    }

    fn data(self, value: &str) -> Option<RData> {
        match self {
            Self::A | Self::Aaaa => match value.parse().ok()? {
                IpAddr::V4(v4) => Some(RData::A(v4.into())),
                IpAddr::V6(v6) => Some(RData::AAAA(v6.into())),
            },
            Self::Txt => TXT::try_from(value.to_owned()).ok().map(RData::TXT),
        }
    }
}

/// A key for TSIG, which the other server knows too.
#[derive(Clone)]
pub struct UpdateKey(TSigner);

impl fmt::Debug for UpdateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UpdateKey").field(self.0.signer_name()).finish()
    }
}

impl UpdateKey {
    /// Reads a key as `tsig-keygen` writes it (`key "name" { algorithm …; secret "…"; };`), or as `nsupdate -y` takes it
    /// (`hmac-sha256:name:secret`).
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(text: &str) -> Result<Self, String> {
        let (name, algorithm, secret) = parts(text).ok_or(
            "it is no TSIG key: `tsig-keygen NAME` writes one (`key \"NAME\" { algorithm …; secret \"…\"; };`)",
        )?;
        let secret = BASE64.decode(secret.as_bytes()).map_err(|_| "its secret is no base64")?;
        let wrong = |error: &dyn fmt::Display| error.to_string();
        let name = Name::from_ascii(&name).map_err(|error| wrong(&error))?;
        let algorithm = Name::from_ascii(algorithm.to_ascii_lowercase()).map_err(|error| wrong(&error))?;
        let key = TSigner::new(secret, TsigAlgorithm::from_name(algorithm), name, FUDGE_S);
        Ok(Self(key.map_err(|_| "its algorithm is none of hmac-sha256, hmac-sha384 and hmac-sha512")?))
    }
}

/// Name, algorithm and secret.
fn parts(text: &str) -> Option<(String, String, String)> {
    let text: String =
        atoll_process::text::lines(text).map(|line| line.split(['#']).next().unwrap_or_default()).collect();
    let text = text.trim();
    let owned = |text: &str| text.trim().trim_matches('"').to_owned();
    if let Some(rest) = text.strip_prefix("key") {
        let (name, rest) = rest.split_once('{')?;
        let (body, _) = rest.split_once('}')?;
        let value = |key: &str| body.split(';').find_map(|item| item.trim().strip_prefix(key).map(owned));
        return Some((owned(name), value("algorithm")?, value("secret")?));
    }
    match text.split(':').collect::<Vec<_>>()[..] {
        [algorithm, name, secret] => Some((owned(name), owned(algorithm), owned(secret))),
        _ => None,
    }
}

/// Another server that has the platform's zone.
#[derive(Debug, Clone)]
pub struct UpdateServer {
    /// Its address.
    pub address: SocketAddr,
    /// The zone there.
    pub zone: String,
    /// The key that may change it.
    pub key: UpdateKey,
}

/// The server did not take an update.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// It can't be reached.
    #[error("it does not answer: {0}")]
    Io(#[from] io::Error),
    /// It refuses.
    #[error("it refuses ({code}): {why}", why = why(*.0), code = .0.to_str())]
    Refused(ResponseCode),
    /// Its answer has no valid signature.
    #[error("its answer is not signed as expected: {0}")]
    Unsigned(String),
}

fn why(code: ResponseCode) -> &'static str {
    match code {
        ResponseCode::NotAuth => {
            "it does not have the zone, does not know the key, or the clocks differ by 5 minutes"
        }
        ResponseCode::Refused => "the key may not change these records",
        ResponseCode::NotZone => "the names are outside of its zone",
        ResponseCode::NotImp => "it takes no updates",
        _ => "its log may say more",
    }
}

impl UpdateServer {
    /// Changes what differs between two states. An empty set is deleted.
    ///
    /// # Errors
    /// The server did not take it. Nothing has changed, or all of it.
    pub async fn update(&self, from: &RecordSets, to: &RecordSets, now_s: u64) -> Result<(), UpdateError> {
        let message = message(&self.zone, from, to).map_err(UpdateError::Unsigned)?;
        let Some(mut message) = message else { return Ok(()) };
        let unsigned = |error: hickory_proto::ProtoError| UpdateError::Unsigned(error.to_string());
        let verifier = message.finalize(&self.key.0, now_s).map_err(unsigned)?;
        let bytes = message.to_vec().map_err(unsigned)?;
        let answer = tokio::time::timeout(TIMEOUT, exchange(self.address, &bytes));
        let answer = answer.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let code = Message::from_vec(&answer).map_err(io::Error::other)?.response_code;
        if code != ResponseCode::NoError {
            return Err(UpdateError::Refused(code));
        }
        match verifier {
            Some(mut verifier) => verifier.verify(&answer).map(|_| ()).map_err(unsigned),
            None => Ok(()),
        }
    }
}

async fn exchange(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], query].concat()).await?;
    let mut length = [0; 2];
    stream.read_exact(&mut length).await?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

/// The message that makes one state of the other; `None` if they are the same.
fn message(zone: &str, from: &RecordSets, to: &RecordSets) -> Result<Option<Message>, String> {
    let name = |text: &str| Name::from_ascii(format!("{text}.")).map_err(|error| error.to_string());
    let mut message = Message::new(rand_id(), MessageType::Query, OpCode::Update);
    message.add_query(Query::query(name(zone)?, RecordType::SOA));
    for key in from.keys().chain(to.keys().filter(|key| !from.contains_key(*key))) {
        let (old, new) = (from.get(key), to.get(key));
        if old == new {
            continue;
        }
        let (owner, kind) = (name(&key.0)?, key.1);
        // Deletes the whole set (RFC 2136, section 2.5.2), so that nothing of an earlier process stays.
        let mut all = Record::update0(owner.clone(), 0, kind.record_type());
        all.dns_class = DNSClass::ANY;
        message.authorities.push(all);
        let values = new.into_iter().flatten().filter_map(|value| kind.data(value));
        message.authorities.extend(values.map(|data| Record::from_rdata(owner.clone(), kind.ttl(), data)));
    }
    Ok((!message.authorities.is_empty()).then_some(message))
}

fn rand_id() -> u16 {
    Message::query().id
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "c2VjcmV0IHNlY3JldCBzZWNyZXQ=";

    fn sets(entries: &[(&str, SetKind, &[&str])]) -> RecordSets {
        let values = |values: &[&str]| values.iter().map(ToString::to_string).collect();
        entries.iter().map(|(name, kind, list)| (((*name).to_owned(), *kind), values(list))).collect()
    }

    #[test]
    fn keys_are_read_as_tools_write_them() {
        for text in [
            format!("key \"atoll\" {{\n\talgorithm hmac-sha256;\n\tsecret \"{SECRET}\";\n}};\n"),
            format!("# made by hand\nkey atoll. {{ secret \"{SECRET}\"; algorithm HMAC-SHA512; }};"),
            format!("hmac-sha256:atoll:{SECRET}\n"),
        ] {
            let key = UpdateKey::read(&text).unwrap();
            assert_eq!(key.0.signer_name().to_ascii(), "atoll.", "{text}");
        }
        for (text, why) in [
            (String::new(), "tsig-keygen"),
            (format!("key a {{ algorithm hmac-md5; secret \"{SECRET}\"; }};"), "hmac-sha512"),
            ("hmac-sha256:a:b!".to_owned(), "base64"),
        ] {
            let error = UpdateKey::read(&text).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn only_what_differs_is_sent() {
        let from = sets(&[
            ("*.apps.test", SetKind::A, &["192.0.2.1"]),
            ("h.acme.apps.test", SetKind::Txt, &["one"]),
            ("*.apps.test", SetKind::Aaaa, &["2001:db8::1"]),
        ]);
        let to = sets(&[
            ("*.apps.test", SetKind::A, &["192.0.2.1", "192.0.2.2"]),
            ("*.apps.test", SetKind::Aaaa, &["2001:db8::1"]),
        ]);
        let message = message("apps.test", &from, &to).unwrap().unwrap();
        let text = |record: &Record| {
            format!("{} {} {} {}", record.name, record.dns_class, record.record_type(), record.ttl)
        };
        let sent: Vec<String> = message.authorities.iter().map(text).collect();
        assert_eq!(
            sent,
            [
                "*.apps.test. ANY A 0",
                "*.apps.test. IN A 30",
                "*.apps.test. IN A 30",
                "h.acme.apps.test. ANY TXT 0",
            ]
        );
        assert!(super::message("apps.test", &to, &to).unwrap().is_none());
    }
}
