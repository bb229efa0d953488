//! Finds the changes that a request suffers when a user's type reads it and writes it again.

use std::mem::discriminant;

use bytes::Bytes;
use process_hub_typed::__private::layer::{self, Signature, Tree};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::kind::Durable;
use crate::record::{digest, encode_value};
use crate::wire::MAX_MESSAGE;

/// Each trial decodes the whole value once more.
pub(crate) const MOST_TRIALS: usize = 16;

fn rewrite<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Bytes> {
    layer::decode::<T>(bytes).ok().map(|value| encode_value(&value))
}

/// Why a child would not get the message or query that its caller has built.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Distortion {
    /// An untagged value has the written form of another variant.
    #[error("the value would be read as a message to another method: send another value, or remove `untagged`")]
    OtherMethod,
    /// The type converts a value each time that it is read or written.
    #[error("a value would be converted twice: pair each `deserialize_with` with a `serialize_with` that undoes it")]
    ConvertedTwice,
}

process_hub_core::debug_as_sentence!(Distortion);

impl Distortion {
    /// Checks a request that was read from JSON, and that the child's node will read a second time.
    pub fn of<T: Serialize + DeserializeOwned>(request: &T) -> Option<Self> {
        let sent = encode_value(request);
        let received = layer::decode::<T>(&sent).ok()?;
        if discriminant(&received) != discriminant(request) {
            return Some(Self::OtherMethod);
        }

        // A conversion such as trimming can run twice. A default from a clock differs even for equal bytes.
        let once = encode_value(&received);
        let gives_the_same = |bytes| rewrite::<T>(bytes).is_some_and(|again| digest(&again) == digest(&once));
        let is_changed = sent != once && (!gives_the_same(&once) || changes_a_number(&sent, &once, rewrite::<T>));
        (is_changed && gives_the_same(&sent)).then_some(Self::ConvertedTwice)
    }
}

/// Whether the type reads a number in `sent` as another one. A repeated division ends at 0, and then looks like trimming.
fn changes_a_number(sent: &[u8], received: &[u8], rewrite: fn(&[u8]) -> Option<Bytes>) -> bool {
    let Some((sent, received)) = Tree::of(sent).zip(Tree::of(received)) else { return false };
    let mut trials = 0;
    let mut is_changed = false;
    sent.changes(Some(&received), &mut Vec::new(), &mut |path, part, _| {
        if matches!(part, Tree::Unsigned(_) | Tree::Negative(_)) && !is_changed && trials < MOST_TRIALS {
            trials += 1;
            is_changed = rewrite(&sent.with(path, Tree::misfit())).is_none();
        }
    });

    is_changed
}

/// Encodes a message or a query of the kind `D`, and marks the arguments that `signatures` require. A message that will
/// be stored has no marks, because any later release must be able to take it.
pub(crate) fn encode_request<D: Durable, T: Serialize + DeserializeOwned>(
    request: &T,
    signatures: &[Signature],
) -> Result<Bytes, String> {
    if D::HAS_UNTAGGED_METHOD && Distortion::of(request) == Some(Distortion::OtherMethod) {
        return Err(Distortion::OtherMethod.to_string());
    }
    layer::encode_request(request, signatures, MAX_MESSAGE).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Deserializer, Serialize};

    use super::Distortion;

    fn seconds<'de, D: Deserializer<'de>>(millis: D) -> Result<u64, D::Error> {
        u64::deserialize(millis).map(|millis| millis / 1_000)
    }

    #[derive(Serialize, Deserialize)]
    enum Message {
        Wait(#[serde(deserialize_with = "seconds")] u64),
    }

    #[test]
    fn a_second_division_is_noticed_although_a_third_changes_nothing() {
        assert_eq!(Distortion::of(&Message::Wait(5)), Some(Distortion::ConvertedTwice));
        assert_eq!(Distortion::of(&Message::Wait(0)), None);
    }
}
