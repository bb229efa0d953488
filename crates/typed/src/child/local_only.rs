//! Compile errors that say what to do about a handle in a state or a message.
//!
//! Each handle implements serde's traits under a bound that never holds, so the compiler shows that bound's advice.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{ChildRef, TaskKey, TimerKey};

macro_rules! local_only {
    ($name:ident $(<$kind:ident>)?, $bound:ident, $message:tt) => {
        #[diagnostic::on_unimplemented(
            message = $message,
            label = "serde cannot write or read this",
            note = "or leave the field behind: make it an `Option` with `#[serde(skip)]`, and set it in `begin_serving`"
        )]
        trait $bound<'a> {
            fn never() -> !;
        }

        // Without the lifetime, the compiler would reject the false bound here. For a bound on `Self`, it would show
        // the advice of serde.
        #[doc(hidden)]
        impl<$($kind)?> Serialize for $name<$($kind)?>
        where
            (): for<'a> $bound<'a>,
        {
            fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
                <() as $bound<'_>>::never()
            }
        }

        #[doc(hidden)]
        impl<'de, $($kind)?> Deserialize<'de> for $name<$($kind)?>
        where
            (): for<'a> $bound<'a>,
        {
            fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
                <() as $bound<'_>>::never()
            }
        }
    };
}

local_only!(ChildRef<C>, MovableRef, "a `ChildRef` cannot leave its node: use a `ChildAddress`");
local_only!(
    TimerKey,
    MovableTimer,
    "a `TimerKey` cannot leave its instance: name the timer, with `ctx.set_timer`"
);
local_only!(TaskKey, MovableTask, "a `TaskKey` cannot leave its instance: keep it out of the state");
