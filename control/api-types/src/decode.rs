//! Reads a response of a control of any version.
//!
//! `#[serde(default)]` would cover missing fields, but it also makes them optional in the OpenAPI document, although
//! this version always sends them.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Error, Value};

/// Reads a response, and never fails. A field that is missing or has another type gets its zero value, unknown fields
/// are ignored, and an unknown variant of an enum becomes its variant `unknown`.
///
/// So every enum in `T` needs that variant, and no field may validate its text: otherwise all of `T` is the default.
#[must_use]
pub fn decode<T: DeserializeOwned + Default>(response: &Value) -> T {
    T::deserialize(Lenient(response)).unwrap_or_default()
}

/// For a field with `#[serde(flatten)]`, which serde reads from a buffer of its own. The fields beside it need
/// `#[serde(default)]`, because serde does not tell a deserializer their names.
pub(crate) fn flattened<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned + Default,
{
    Ok(decode(&Value::deserialize(deserializer)?))
}

struct Lenient<'de>(&'de Value);

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! integers {
    ($($method:ident $visit:ident),+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let number = self.0.as_number().and_then(serde_json::Number::as_i128);
            visitor.$visit(number.and_then(|number| number.try_into().ok()).unwrap_or(0))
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
        visitor.visit_bool(self.0.as_bool().unwrap_or(false))
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(self.0.as_f64().unwrap_or(0.0))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.0.as_str().unwrap_or_default())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(self.0.as_array().into_iter().flatten().map(Lenient)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let members = self.0.as_object().into_iter().flatten();
        visitor.visit_map(MapDeserializer::new(members.map(|(key, value)| (key.as_str(), Lenient(value)))))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // Indexing gives null for a member that is missing.
        visitor.visit_map(MapDeserializer::new(fields.iter().map(|field| (*field, Lenient(&self.0[field])))))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let variant = self.0.as_str().filter(|variant| variants.contains(variant));
        visitor.visit_enum(variant.unwrap_or("unknown").into_deserializer())
    }
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn fields_that_an_earlier_control_lacks_have_their_zero_value() {
        let status: AppStatus =
            decode(&json!({ "app": "shop", "instances": [{ "id": "i-1", "host": null }] }));
        assert_eq!((status.app.as_str(), status.instances[0].id.as_str()), ("shop", "i-1"));
        assert!(status.instances[0].warnings.is_empty() && status.instances[0].host.is_empty());
        assert!(status.deploy.is_none() && status.services.is_empty());
    }

    #[test]
    fn what_a_later_control_adds_or_changes_does_not_affect_the_other_fields() {
        let endpoints = json!([{ "state": "dancing", "region": "fra" }, { "state": "failed" }]);
        let service = json!({ "service": "db", "public": "mostly", "endpoints": endpoints });
        let status: AppStatus = decode(&json!({ "created_ms": -1, "new": [1], "services": [service] }));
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
