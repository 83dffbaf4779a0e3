//! Attributes of OTLP.

use crate::otlp::any_value::Value;
use crate::otlp::{AnyValue, KeyValue};

impl KeyValue {
    /// An attribute with a text or a number.
    pub fn new(key: impl Into<String>, value: impl Into<AnyValue>) -> Self {
        Self { key: key.into(), value: Some(value.into()) }
    }
}

impl From<String> for AnyValue {
    fn from(text: String) -> Self {
        Self { value: Some(Value::StringValue(text)) }
    }
}

impl From<&str> for AnyValue {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<u64> for AnyValue {
    fn from(number: u64) -> Self {
        Self { value: Some(Value::IntValue(i64::try_from(number).unwrap_or(i64::MAX))) }
    }
}
