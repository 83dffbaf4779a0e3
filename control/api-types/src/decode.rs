//! Reads a response of a control of any version.
//!
//! `#[serde(default)]` would cover missing fields, but it also makes them optional in the OpenAPI document, although
//! this version always sends them.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Error, Value};

/// A response that is not of the expected type.
#[derive(Debug)]
pub struct DecodeError {
    type_name: &'static str,
    cause: Error,
}

impl std::fmt::Display for DecodeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = self.type_name.rsplit("::").next().unwrap_or_default().trim_end_matches('>');
        write!(f, "the API's response is no valid {name}: {}", self.cause)
    }
}

impl std::error::Error for DecodeError {}

/// Reads a response. A field that is missing or null gets its zero value, unknown fields are ignored, and an unknown
/// variant of an enum becomes its variant `unknown`, which every enum in `T` must have.
///
/// # Errors
/// When a field has another type.
pub fn decode<T: DeserializeOwned>(response: &Value) -> Result<T, DecodeError> {
    T::deserialize(Lenient(response))
        .map_err(|cause| DecodeError { type_name: std::any::type_name::<T>(), cause })
}

/// For a field with `#[serde(flatten)]`, which serde reads from a buffer of its own. The fields beside it need
/// `#[serde(default)]`, because serde does not tell a deserializer their names.
pub(crate) fn flattened<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned,
{
    T::deserialize(Lenient(&Value::deserialize(deserializer)?)).map_err(serde::de::Error::custom)
}

struct Lenient<'de>(&'de Value);

impl Lenient<'_> {
    fn check(&self, is_expected: fn(&Value) -> bool, expected: &str) -> Result<(), Error> {
        let is_valid = self.0.is_null() || is_expected(self.0);
        is_valid.then_some(()).ok_or_else(|| serde::de::Error::custom(format!("expected {expected}")))
    }
}

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! integers {
    ($($method:ident $visit:ident),+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            if self.0.is_null() { visitor.$visit(0) } else { self.0.$method(visitor) }
        }
    )+};
}

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    integers! {
        deserialize_u8 visit_u8, deserialize_u16 visit_u16, deserialize_u32 visit_u32, deserialize_u64 visit_u64,
        deserialize_i32 visit_i32, deserialize_i64 visit_i64
    }

    serde::forward_to_deserialize_any! {
        i8 i16 f32 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_bool(false) } else { self.0.deserialize_bool(visitor) }
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_f64(0.0) } else { self.0.deserialize_f64(visitor) }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_str("") } else { self.0.deserialize_string(visitor) }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.check(Value::is_array, "an array")?;
        visitor.visit_seq(SeqDeserializer::new(self.0.as_array().into_iter().flatten().map(Lenient)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.check(Value::is_object, "an object")?;
        let members = self.0.as_object().into_iter().flatten();
        visitor.visit_map(MapDeserializer::new(members.map(|(key, value)| (key.as_str(), Lenient(value)))))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.check(Value::is_object, "an object")?;
        // Indexing gives null for a member that is missing.
        visitor.visit_map(MapDeserializer::new(fields.iter().map(|field| (*field, Lenient(&self.0[field])))))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.check(Value::is_string, "a string")?;
        let variant = self.0.as_str().filter(|variant| variants.contains(variant));
        visitor.visit_enum(variant.unwrap_or("unknown").into_deserializer())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::apps::{AppStatus, EndpointState};
    use crate::domains::{DomainDetail, DomainResponse};
    use crate::gossip::GossipView;
    use crate::jobs::JobReport;
    use crate::orgs::Whoami;
    use crate::secrets::SecretResponse;
    use crate::tokens::NewApiToken;
    use crate::traffic::TopSample;
    use serde_json::json;

    fn decode<T: DeserializeOwned>(response: &Value) -> T {
        super::decode(response).unwrap()
    }

    #[test]
    fn a_value_of_another_type_is_an_error() {
        let services = json!({ "services": [{ "public": "mostly" }] });
        for response in
            [json!({ "created_ms": -1 }), json!({ "instances": {} }), services, json!([]), json!("ok")]
        {
            let error = super::decode::<AppStatus>(&response).unwrap_err().to_string();
            assert!(error.starts_with("the API's response is no valid AppStatus: "), "{error}");
        }
    }

    #[test]
    fn fields_that_an_earlier_control_lacks_have_their_zero_value() {
        let status: AppStatus =
            decode(&json!({ "app": "shop", "instances": [{ "id": "i-1", "host": null }] }));
        assert_eq!((status.app.as_str(), status.instances[0].id.as_str()), ("shop", "i-1"));
        assert!(status.instances[0].warnings.is_empty() && status.instances[0].host.is_empty());
        assert!(status.deploy.is_none() && status.services.is_empty());
    }

    #[test]
    fn what_a_later_control_adds_does_not_affect_the_other_fields() {
        let endpoints = json!([{ "state": "dancing", "region": "fra" }, { "state": "failed" }]);
        let service = json!({ "service": "db", "endpoints": endpoints });
        let status: AppStatus = decode(&json!({ "new": [1], "services": [service] }));
        let endpoints = &status.services[0].endpoints;
        assert_eq!((endpoints[0].state, endpoints[0].region.as_str()), (EndpointState::Unknown, "fra"));
        assert_eq!(endpoints[1].state, EndpointState::Failed);
    }

    #[test]
    fn roles_and_sites_of_a_later_control_are_kept() {
        let response = json!({ "role": "auditor", "token": "t" });
        assert_eq!(decode::<Whoami>(&response).role, "auditor");
        assert_eq!(decode::<NewApiToken>(&response).token, "t");
        let gossip: GossipView = decode(&json!({ "staging": { "first_site": "Fra 1", "new": 1 } }));
        assert_eq!(gossip.staging.first_site.as_deref(), Some("Fra 1"));
    }

    #[test]
    fn types_with_a_flattened_field_are_as_tolerant() {
        let response =
            json!({ "domain": "a.example", "id": "j-1", "name": "key", "nodes": [{ "cpu": 0.5 }] });
        assert_eq!(decode::<DomainDetail>(&response).domain.domain, "a.example");
        assert_eq!(decode::<DomainResponse>(&response).domain.domain, "a.example");
        assert_eq!(decode::<JobReport>(&response).job.id, "j-1");
        assert_eq!(decode::<SecretResponse>(&response).secret.name, "key");
        assert!(decode::<TopSample>(&response).nodes[0].load.cpu > 0.0);
    }
}
