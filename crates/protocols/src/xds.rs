//! The server's side of one ADS stream, in the state-of-the-world variant.

mod resources;

pub use resources::{Catalog, Service};

use atoll_wire::Message as _;
use atoll_wire::xds::{Any, DiscoveryRequest, DiscoveryResponse};
use resources::ResourceType;
use std::collections::{BTreeMap, BTreeSet};

/// Envoy lists all its extensions in a request.
const MESSAGE_BYTES_MAX: usize = 256 * 1024;
const NAMES_MAX: usize = 128;
const WILDCARD: &str = "*";

/// Why a stream can't go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// Not an uncompressed `DiscoveryRequest`.
    #[error("a message is not an uncompressed DiscoveryRequest")]
    Malformed,
    /// A request exceeds a limit.
    #[error("a request has at most 256 KiB and {NAMES_MAX} resource names")]
    TooLarge,
}

/// What a client has subscribed to, and what it has been sent.
#[derive(Debug, Default)]
pub struct Session {
    /// The beginning of the next message.
    input: Vec<u8>,
    subscriptions: BTreeMap<ResourceType, Subscription>,
    version: u64,
}

#[derive(Debug, Default)]
struct Subscription {
    names: BTreeSet<String>,
    /// No names mean all resources only until the client has named one.
    has_named: bool,
    /// `None`: a response is due, even if nothing has changed.
    sent: Option<Vec<Any>>,
}

impl Subscription {
    fn names<'a>(&'a self, kind: ResourceType, declared: &'a [String]) -> BTreeSet<&'a String> {
        let is_wildcard = kind == ResourceType::Cluster && (!self.has_named || self.names.contains(WILDCARD));
        self.names
            .iter()
            .filter(|name| *name != WILDCARD)
            .chain(declared.iter().filter(|_| is_wildcard))
            .collect()
    }
}

impl Session {
    /// Takes bytes of the gRPC stream. Returns the reasons of the NACKs among them.
    ///
    /// # Errors
    /// Why the stream has to end.
    pub fn receive(&mut self, data: &[u8]) -> Result<Vec<String>, SessionError> {
        let mut input = std::mem::take(&mut self.input);
        input.extend_from_slice(data);
        let (mut rest, mut rejections) = (&input[..], Vec::new());
        while let Some((&[is_compressed, a, b, c, d], after)) = rest.split_first_chunk() {
            let length = u32::from_be_bytes([a, b, c, d]) as usize;
            if length > MESSAGE_BYTES_MAX {
                return Err(SessionError::TooLarge);
            }
            let Some((message, after)) = after.split_at_checked(length) else { break };
            let request = DiscoveryRequest::decode(message).ok().filter(|_| is_compressed == 0);
            let mut request = request.ok_or(SessionError::Malformed)?;
            rejections.extend(
                request.error_detail.take().map(|error| error.message.chars().take(500).collect::<String>()),
            );
            self.subscribe(request)?;
            rest = after;
        }
        let taken = input.len() - rest.len();
        self.input = if taken == 0 { input } else { input.split_off(taken) };
        Ok(rejections)
    }

    /// An ACK or a NACK repeats the names, and so causes no response.
    fn subscribe(&mut self, request: DiscoveryRequest) -> Result<(), SessionError> {
        let Some(kind) = ResourceType::from_url(&request.type_url) else { return Ok(()) };
        if request.resource_names.len() > NAMES_MAX {
            return Err(SessionError::TooLarge);
        }
        let (subscription, names) =
            (self.subscriptions.entry(kind).or_default(), BTreeSet::from_iter(request.resource_names));
        if names != subscription.names {
            *subscription = Subscription { names, has_named: true, sent: None };
        }
        Ok(())
    }

    /// The services that [`Self::responses`] needs in its catalog.
    #[must_use]
    pub fn services(&self, declared: &[String]) -> BTreeSet<String> {
        let of_type = |(kind, subscription): (&ResourceType, &Subscription)| match kind {
            ResourceType::Routes => declared.to_vec(),
            _ => subscription.names(*kind, declared).into_iter().cloned().collect(),
        };
        self.subscriptions.iter().flat_map(of_type).collect()
    }

    /// The responses that are due, as bytes of the gRPC stream.
    pub fn responses(&mut self, catalog: &Catalog) -> Vec<u8> {
        let mut output = Vec::new();
        for (kind, subscription) in &mut self.subscriptions {
            let names = subscription.names(*kind, &catalog.declared);
            let resources: Vec<Any> =
                names.into_iter().filter_map(|name| catalog.resource(*kind, name)).collect();
            // Envoy uses a changed cluster only once it has got the endpoints again.
            let follows_clusters = *kind == ResourceType::Endpoints && !output.is_empty();
            if subscription.sent.as_ref() == Some(&resources) && !follows_clusters {
                continue;
            }
            subscription.sent = Some(resources.clone());
            self.version += 1;
            let version = self.version.to_string();
            let response = DiscoveryResponse {
                version_info: version.clone(),
                resources,
                type_url: kind.url(),
                nonce: version,
            };
            output.extend(framed(&response.encode_to_vec()));
        }
        output
    }
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use atoll_model::Protocol;

    fn catalog(is_healthy: bool) -> Catalog {
        let service = Service { protocol: Protocol::Grpc, port: 1, is_healthy };
        Catalog {
            declared: vec!["api".to_owned()],
            services: ["api", "other"].map(|name| (name.to_owned(), service)).into(),
        }
    }

    /// Returns the number of resources in the response, if there is one.
    fn ask(session: &mut Session, kind: ResourceType, names: &[&str], is_healthy: bool) -> Option<usize> {
        let resource_names = names.iter().map(ToString::to_string).collect();
        let request = DiscoveryRequest { resource_names, type_url: kind.url(), error_detail: None };
        for byte in framed(&request.encode_to_vec()) {
            session.receive(&[byte]).unwrap();
        }
        Some(
            DiscoveryResponse::decode(session.responses(&catalog(is_healthy)).get(5..)?)
                .unwrap()
                .resources
                .len(),
        )
    }

    #[test]
    fn no_names_are_a_wildcard_only_at_first() {
        let mut session = Session::default();
        for (names, expected) in [
            (&[][..], Some(1)),
            (&[], None),
            (&["*", "other"], Some(2)),
            (&["gone"], Some(0)),
            (&[], Some(0)),
        ] {
            assert_eq!(ask(&mut session, ResourceType::Cluster, names, true), expected, "{names:?}");
        }
    }

    #[test]
    fn endpoints_are_sent_again_when_their_health_changes() {
        let mut session = Session::default();
        let sent = [true, true, false, false]
            .map(|is_healthy| ask(&mut session, ResourceType::Endpoints, &["api"], is_healthy));
        assert_eq!(sent, [Some(1), None, Some(1), None]);
    }

    #[test]
    fn bad_messages_end_the_stream() {
        assert_eq!(Session::default().receive(&[0, 1, 0, 0, 0]), Err(SessionError::TooLarge));
        assert_eq!(Session::default().receive(&framed(&[0xff])), Err(SessionError::Malformed));
    }
}
