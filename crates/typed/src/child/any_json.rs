//! Shows an encoded value as JSON without knowing its type.

use std::fmt;

use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

/// The only field of an encoded `serde_json::value::RawValue`.
const RAW: &str = "$serde_json::private::RawValue";

/// Unlike [`Value`], this type also reads the parts that JSON lacks. A map's key and an integer beyond 64 bits become
/// texts, and a blob becomes a list of bytes.
#[derive(Debug, Serialize)]
pub struct AnyJson(pub Value);

impl<'de> Deserialize<'de> for AnyJson {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(Converter).map(Self)
    }
}

struct Converter;

macro_rules! scalars {
    ($($method:ident($of:ty)),*) => {$(
        fn $method<E>(self, value: $of) -> Result<Value, E> {
            Ok(value.into())
        }
    )*};
}

impl<'de> Visitor<'de> for Converter {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    scalars!(
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_f64(f64),
        visit_str(&str),
        visit_bytes(&[u8])
    );

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok(serde_json::to_value(value).unwrap_or_else(|_| value.to_string().into()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok(serde_json::to_value(value).unwrap_or_else(|_| value.to_string().into()))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        from.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .map(|item| item.map(|AnyJson(value)| value))
            .collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some((AnyJson(key), AnyJson(value))) = entries.next_entry()? {
            let key = match key {
                Value::String(text) => text,
                // Each level of maps within keys would double the escapes.
                key if has_escapes_in_keys(&key) => return Err(A::Error::custom("its maps have maps as keys")),
                key => key.to_string(),
            };
            map.insert(key, value);
        }

        match map.get(RAW).and_then(Value::as_str) {
            Some(text) => serde_json::from_str(text).map_err(A::Error::custom),
            None => Ok(map.into()),
        }
    }
}

fn has_escapes_in_keys(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_escapes_in_keys),
        Value::Object(map) => map.iter().any(|(key, value)| key.contains('"') || has_escapes_in_keys(value)),
        _ => false,
    }
}
