//! A child that replies with the message that it received.

use process_hub_typed::{Child, ChildError, Context, Encoding};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::Value;

/// A child that replies with the message that it received. It takes no arguments.
#[derive(Debug)]
pub(crate) struct Echo;

/// Any JSON value. Human-readable formats serialize the value itself. Binary formats such as bincode get its JSON text
/// as a string, because they may be unable to decode a value whose type is not known in advance.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AnyJson(pub(crate) Value);

impl Serialize for AnyJson {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            return self.0.serialize(to);
        }
        serde_json::to_string(&self.0).map_err(ser::Error::custom)?.serialize(to)
    }
}

impl<'de> Deserialize<'de> for AnyJson {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            return Value::deserialize(from).map(AnyJson);
        }
        let text = String::deserialize(from)?;
        serde_json::from_str(&text).map(AnyJson).map_err(de::Error::custom)
    }
}

impl Child for Echo {
    const KIND: &'static str = "echo";
    type Args = ();
    type Message = AnyJson;
    type Reply = AnyJson;
    // Fixed encoding, so that any release can restore this child from another release's data directory.
    const ENCODING: Encoding = Encoding::Bincode;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Echo)
    }

    async fn handle(&mut self, message: AnyJson, _: &mut Context<Self>) -> AnyJson {
        message
    }
}
