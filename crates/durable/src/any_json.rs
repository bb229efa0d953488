//! Shows a stored value as JSON without knowing its type.

use process_hub_typed::__private::layer::{self, AnyJson};
use process_hub_typed::CodecError;
use serde_json::Value;

pub(crate) fn decode(bytes: &[u8]) -> Result<Value, CodecError> {
    layer::decode(bytes).map(|AnyJson(value)| value)
}
