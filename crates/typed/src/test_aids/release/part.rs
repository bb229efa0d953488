//! One type of a kind, and the interface through which the durable layer adds its own.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use process_hub_codec::__private::parameters::Signature;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::change::Change;
use super::compare::Finding;
use super::shape::{self, Found, Given, Shape};
use crate::child::codec::{self, Encoding};
use crate::child::reflect::encode_value;
use crate::child::{Child, MovedType};

/// Decodes a value, with any conversion. Returns the value encoded again.
type Read = Box<dyn Fn(&[u8]) -> Result<Bytes, String> + Send + Sync>;

type ToBincode = fn(&[u8]) -> Option<Bytes>;

/// The name of a method that takes the answer to an ask, and the signatures of the asked kind's messages.
pub type Answer = (&'static str, fn() -> &'static [Signature]);

/// One type, erased.
pub struct Part {
    pub(super) describe: fn(&Given) -> (Shape, Found),
    read: Read,
    pub(super) signatures: &'static [Signature],
    pub(super) answers: &'static [Answer],
    /// Only a state or a row has this. Those must not lose a field.
    pub(super) keeping: Option<Keeping>,
    /// The kind's `RETIRED_FIELDS`.
    pub(super) retired: &'static [&'static str],
    /// Turns a value into bincode, if the kind writes that.
    pub(super) to_bincode: Option<ToBincode>,
    /// Whether the kind's `migrate_args` gets and converts a value. Only arguments have this.
    pub(super) is_migrated: Option<fn(&[u8]) -> bool>,
    pub(super) versions: Option<Arc<dyn Versions>>,
}

/// How a state or a row passes from one release to another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keeping {
    /// By the macro's option `handover`.
    Moved,
    /// By callbacks that the test cannot run.
    OwnCallbacks,
    /// Through a store.
    Stored,
}

/// The rules for a type whose values are stored with a version.
pub trait Versions: Send + Sync {
    /// The versions, for the description.
    fn describe(&self) -> Value;

    /// The indexed values of an invented value, for the description.
    fn index(&self, value: &[u8]) -> Option<Value>;

    /// All problems of the type.
    fn compare(&self, change: &Change<'_>) -> Vec<Finding>;
}

impl Part {
    /// A type without parameters or versions.
    #[must_use]
    pub fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self::requests::<T>(&[], &[])
    }

    /// The messages or the queries of a kind.
    #[must_use]
    pub fn requests<T: Serialize + DeserializeOwned>(
        signatures: &'static [Signature],
        answers: &'static [Answer],
    ) -> Self {
        let rewrite: fn(&[u8], &[Signature]) -> _ = |bytes, signatures| {
            codec::decode_request::<T>(bytes, signatures)
                .map(|decoded| encode_value(&decoded.value))
                .map_err(|error| error.to_string())
        };
        Self {
            describe: shape::describe::<T>,
            read: Box::new(move |bytes| rewrite(bytes, signatures)),
            signatures,
            answers,
            keeping: None,
            retired: &[],
            to_bincode: None,
            is_migrated: None,
            versions: None,
        }
    }

    /// A stored type. `read` takes a value of this release's version.
    #[must_use]
    pub fn stored<T: Serialize + DeserializeOwned>(
        versions: Arc<dyn Versions>,
        retired: &'static [&'static str],
        read: impl Fn(&[u8]) -> Result<Bytes, String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            read: Box::new(read),
            versions: Some(versions),
            retired,
            ..Self::state::<T>(Keeping::Stored)
        }
    }

    pub(super) fn state<T: Serialize + DeserializeOwned>(keeping: Keeping) -> Self {
        Self { keeping: Some(keeping), ..Self::of::<T>() }
    }

    pub(super) fn args<C: Child>() -> Self {
        let rewrite: fn(&[u8]) -> _ = |bytes| {
            codec::decode_args::<C>(bytes)
                .map(|args| encode_value(&args))
                .map_err(|error| error.to_string())
        };
        Self {
            read: Box::new(rewrite),
            is_migrated: Some(codec::are_args_migrated::<C>),
            ..Self::encoded::<C::Args>(C::__START, C::ENCODING)
        }
    }

    /// A type that an ordinary kind writes in its own encoding.
    pub(super) fn encoded<T: Serialize + DeserializeOwned>(
        signatures: &'static [Signature],
        encoding: Encoding,
    ) -> Self {
        let to_bincode: ToBincode = |bytes| codec::encode(&codec::decode::<T>(bytes).ok()?, Encoding::Bincode).ok();
        Self {
            to_bincode: (encoding == Encoding::Bincode).then_some(to_bincode),
            ..Self::requests::<T>(signatures, &[])
        }
    }

    /// Decodes a value, with any conversion, and encodes the result.
    ///
    /// # Errors
    /// When the type refuses the value, or the user's code panics.
    pub fn rewrite(&self, bytes: &[u8]) -> Result<Bytes, String> {
        catch_unwind(AssertUnwindSafe(|| (self.read)(bytes)))
            .unwrap_or_else(|_| Err("the value causes a panic".to_owned()))
    }
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Part").finish_non_exhaustive()
    }
}

/// Gets the part of the state that the macro's option `handover` moves.
#[derive(Default)]
pub(super) struct MovedPart(pub(super) Option<Part>);

impl MovedType for MovedPart {
    fn is<T: Serialize + DeserializeOwned>(&mut self) {
        self.0 = Some(Part::state::<T>(Keeping::Moved));
    }
}

/// Gets the part of a kind's events, or of its subscribers.
#[derive(Debug, Default)]
pub struct EventPart(pub Option<Part>);

impl MovedType for EventPart {
    fn is<T: Serialize + DeserializeOwned>(&mut self) {
        self.0 = Some(Part::of::<T>());
    }
}
