//! Finds the changes that a value suffers when a user's type reads it and writes it again.

use std::mem::discriminant;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use driver::layer::{self, Branch, Tree};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::kind::Durable;
use crate::record::{brief, digest, encode_value};
use crate::wire::MAX_MESSAGE;

/// Each trial decodes the whole value once more.
const MOST_TRIALS: usize = 16;

fn rewrite<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Bytes> {
    layer::decode::<T>(bytes).ok().map(|value| encode_value(&value))
}

/// Names a field or a variant in `stored` that the type does not know. `read` was decoded from `stored`.
pub(crate) fn unknown_part<T: Serialize + DeserializeOwned>(stored: &[u8], read: &T) -> Option<String> {
    find_unknown(stored, &encode_value(read), rewrite::<T>)
}

fn find_unknown(stored: &[u8], written: &[u8], rewrite: fn(&[u8]) -> Option<Bytes>) -> Option<String> {
    // A hash map has another order each time, and must not cost two trees in each turn.
    if stored == written || byte_counts(stored) == byte_counts(written) {
        return None;
    }

    let tree = Tree::of(stored)?;
    let mut tried = Vec::new();
    let mut unknown = None;
    tree.changes(Some(&Tree::of(written)?), &mut Vec::new(), &mut |path, part, counterpart| {
        let (sort, name) = match (path.last(), part, counterpart) {
            (Some(Branch::Key(Tree::Text(name))), _, None) if !part.is_blank() => ("field", name),
            (_, Tree::Text(name), Some(Tree::Text(_))) => ("variant", name),
            _ => return,
        };

        if unknown.is_some() || tried.len() == MOST_TRIALS || tried.contains(&name) {
            return;
        }

        tried.push(name);

        // An alias and an omitted default also change a value. The type reads those, and so notices a wrong value there.
        let trial_at = |end: usize, wrong| {
            catch_unwind(AssertUnwindSafe(|| rewrite(&tree.with(&path[..end], wrong))))
                .ok()
                .flatten()
        };

        let trial = |wrong| trial_at(path.len(), wrong);
        let is_ignored = trial(Tree::misfit()).is_some();
        let takes_any_name = || trial(Tree::Text("\0".to_owned())).is_some_and(|it| digest(&it) == digest(written));
        let is_unknown = if counterpart.is_none() {
            is_ignored
        } else {
            !is_ignored && takes_any_name()
        };

        // The type knows a field that it writes and never reads, whatever that field holds.
        if is_unknown && (path.len() < 2 || trial_at(path.len() - 1, Tree::misfit()).is_none()) {
            unknown = Some(format!("the {sort} `{}`", brief(name)));
        }
    });

    unknown
}

fn byte_counts(bytes: &[u8]) -> [u32; 256] {
    let mut counts = [0; 256];
    for byte in bytes {
        counts[usize::from(*byte)] += 1;
    }
    counts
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

/// Encodes a message or a query of the kind `D`.
pub(crate) fn encode_request<D: Durable, T: Serialize + DeserializeOwned>(request: &T) -> Result<Bytes, String> {
    if D::HAS_UNTAGGED_METHOD && Distortion::of(request) == Some(Distortion::OtherMethod) {
        return Err(Distortion::OtherMethod.to_string());
    }
    layer::encode(request, MAX_MESSAGE).map_err(|error| error.to_string())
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
