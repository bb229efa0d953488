//! The items that the code of the macros uses. They can change in any release.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

pub use process_hub_typed::__private::layer::{MovedType, Parameter, Signature, Style};
pub use process_hub_typed::__private::*;
use process_hub_typed::{ChildError, State};
pub use serde;
use serde::Serialize;
use serde::de::DeserializeOwned;

#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an argument or a reply, because serde cannot write and read it",
    label = "this type is sent between nodes",
    note = "derive `Serialize` and `Deserialize` for your own types; for an error, `ChildError` will do"
)]
pub trait Value {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Value for T {}

/// `Checked<T, { check::<T>() }>` is `T`. If the check fails, the compiler takes the type as erroneous, and so omits the
/// many errors that serde's derives would cause.
pub type Checked<T, const CHECK: usize> = <[(); CHECK] as Same<T>>::Type;

#[must_use]
pub const fn check<T: Value>() -> usize {
    0
}

#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the state of a durable child",
    label = "this type is stored",
    note = "derive `Default`, `Serialize` and `Deserialize` for it"
)]
pub trait Stored: Default + Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<T: Default + Serialize + DeserializeOwned> Stored for T {}

#[must_use]
pub const fn check_state<T: Stored>() -> usize {
    0
}

#[diagnostic::on_unimplemented(
    message = "the option `handover` cannot move `{Self}`, because serde cannot write and read it",
    note = "derive `Serialize` and `Deserialize` for it, or move one field with `handover(only(FIELD))`"
)]
pub trait Moved: Sized {
    fn save(&self) -> Result<State, ChildError>;

    /// Returns the replaced value.
    fn replace(&mut self, state: &State) -> Result<Self, ChildError>;

    /// The function only names this type, which a macro cannot do for a field.
    fn show<C>(_: fn(&C) -> &Self, to: &mut impl MovedType);
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Moved for T {
    fn show<C>(_: fn(&C) -> &Self, to: &mut impl MovedType) {
        to.is::<T>();
    }

    fn save(&self) -> Result<State, ChildError> {
        State::of(self)
    }

    fn replace(&mut self, state: &State) -> Result<Self, ChildError> {
        Ok(std::mem::replace(self, state.read()?))
    }
}

/// `MaybeDebug(value).get()` is the inherent method if the value is `Debug`, and else that of [`NotDebug`].
#[derive(Debug)]
pub struct MaybeDebug<'a, T>(pub &'a T);

impl<'a, T: Debug> MaybeDebug<'a, T> {
    #[must_use]
    pub fn get(self) -> Option<&'a dyn Debug> {
        Some(self.0)
    }
}

pub trait NotDebug: Sized {
    fn get(self) -> Option<&'static dyn Debug> {
        None
    }
}

impl<T> NotDebug for MaybeDebug<'_, T> {}

/// `MaybeResult(value).error()` is the inherent method if the value is a `Result`, and else that of [`NotResult`].
#[derive(Debug)]
pub struct MaybeResult<'a, T>(pub &'a T);

impl<'a, T, E> MaybeResult<'a, Result<T, E>> {
    #[must_use]
    pub fn error(&self) -> Option<&'a E> {
        self.0.as_ref().err()
    }
}

pub trait NotResult {
    fn error(&self) -> Option<&'static ChildError> {
        None
    }
}

impl<T> NotResult for MaybeResult<'_, T> {}

pub trait Same<T> {
    type Type;
}

impl<T> Same<T> for [(); 0] {
    type Type = T;
}

/// Moves the error for a future that is not `Send` to the method that returns that future.
pub fn sendable<F: Future + Send>(future: F) -> impl Future<Output = F::Output> + Send {
    future
}

pin_project_lite::pin_project! {
    /// The future of a typed method, with the output `T`. Since Rust 1.96, an `impl Future` in a public trait may not
    /// name a private type, but a struct around an `impl Send` may.
    #[derive(Debug)]
    #[must_use = "a call does nothing unless you `.await` it"]
    pub struct Answer<F, T> {
        #[pin]
        future: F,
        poll: fn(Pin<&mut F>, &mut Context<'_>) -> Poll<T>,
    }
}

pub fn answer<F: Future>(future: F) -> Answer<F, F::Output> {
    Answer { future, poll: F::poll }
}

// With a bound on `T`, a task that joins two calls would not be `Send` if their replies hold a `&'static str`.
impl<F, T> Future for Answer<F, T> {
    type Output = T;

    #[inline]
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let this = self.project();
        (this.poll)(this.future, context)
    }
}

/// A reply of any type. The inherent methods apply to a `Result`, under whichever alias, and [`NoResult`] to the rest.
#[derive(Debug)]
pub struct Returned<'a, T>(pub &'a T);

impl<T, E> Returned<'_, Result<T, E>> {
    #[must_use]
    pub fn is_err(&self) -> bool {
        self.0.is_err()
    }

    /// With the bound on the block, an error without `Display` would get `NoResult`, and count as a success.
    #[must_use]
    pub fn error(&self) -> Option<&E>
    where
        E: Display,
    {
        self.0.as_ref().err()
    }
}

pub trait NoResult {
    fn is_err(&self) -> bool {
        false
    }

    fn error(&self) -> Option<&ChildError> {
        None
    }
}

impl<T> NoResult for Returned<'_, T> {}

#[diagnostic::on_unimplemented(
    message = "the method of an alarm or a result cannot return `{Self}`",
    label = "no caller receives this value",
    note = "return nothing, or a `Result` whose error implements `Display`"
)]
pub trait Outcome {
    type Error;

    fn into_result(self) -> Result<(), Self::Error>;
}

#[diagnostic::do_not_recommend]
impl Outcome for () {
    type Error = ChildError;

    fn into_result(self) -> Result<(), ChildError> {
        Ok(())
    }
}

#[diagnostic::do_not_recommend]
impl<T, E: Display> Outcome for Result<T, E> {
    type Error = E;

    fn into_result(self) -> Result<(), E> {
        self.map(drop)
    }
}

#[diagnostic::on_unimplemented(
    message = "`start` cannot return `{Self}`",
    note = "return `Self`, or a `Result` of `Self` whose error implements `Display`"
)]
pub trait Started<C> {
    type Error;

    fn into_result(self) -> Result<C, Self::Error>;
}

#[diagnostic::do_not_recommend]
impl<C> Started<C> for C {
    type Error = ChildError;

    fn into_result(self) -> Result<C, ChildError> {
        Ok(self)
    }
}

#[diagnostic::do_not_recommend]
impl<C, E: Display> Started<C> for Result<C, E> {
    type Error = E;

    fn into_result(self) -> Result<C, E> {
        self
    }
}

#[diagnostic::on_unimplemented(
    message = "a child of the type `{Self}` cannot be started",
    note = "derive `Default` for it, or add `fn start(…) -> Self` to this block"
)]
pub trait StartsByDefault: Sized {
    fn start() -> Result<Self, ChildError>;
}

#[diagnostic::do_not_recommend]
impl<C: Default> StartsByDefault for C {
    fn start() -> Result<Self, ChildError> {
        Ok(Self::default())
    }
}

pub fn unknown_alarm(kind: &str, name: &str) -> Result<(), ChildError> {
    Err(ChildError::new(format!(
        "kind `{kind}` has set the alarm `{name}`: add a method of that name, marked `#[alarm]`"
    )))
}

/// A user's error, of any type. The compiler looks for `child_error` along the chain of `Deref`, and so
/// takes the first method whose bound the type meets.
pub const fn failure<E>(error: &E) -> AsError<'_, E> {
    AsError(AsPointer(AsText(AsDebug(AsName(error)))))
}

#[derive(Debug)]
pub struct AsError<'a, E>(AsPointer<'a, E>);

/// For a boxed error, or one of anyhow.
#[derive(Debug)]
pub struct AsPointer<'a, E>(AsText<'a, E>);

#[derive(Debug)]
pub struct AsText<'a, E>(AsDebug<'a, E>);

#[derive(Debug)]
pub struct AsDebug<'a, E>(AsName<'a, E>);

#[derive(Debug)]
pub struct AsName<'a, E>(&'a E);

impl<E: Error> AsError<'_, E> {
    #[must_use]
    pub fn child_error(&self) -> ChildError {
        self.error().into()
    }
}

impl<E: Deref<Target: Error>> AsPointer<'_, E> {
    #[must_use]
    pub fn child_error(&self) -> ChildError {
        (&**self.error()).into()
    }
}

impl<E: Display> AsText<'_, E> {
    #[must_use]
    pub fn child_error(&self) -> ChildError {
        ChildError::new(self.error().to_string())
    }
}

impl<E: Debug> AsDebug<'_, E> {
    #[must_use]
    pub fn child_error(&self) -> ChildError {
        ChildError::new(format!("{:?}", self.error()))
    }
}

impl<E> AsName<'_, E> {
    #[must_use]
    pub fn child_error(&self) -> ChildError {
        ChildError::new(format!("an error of the type `{}`", std::any::type_name::<E>()))
    }

    fn error(&self) -> &E {
        self.0
    }
}

impl<'a, E> Deref for AsError<'a, E> {
    type Target = AsPointer<'a, E>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a, E> Deref for AsPointer<'a, E> {
    type Target = AsText<'a, E>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a, E> Deref for AsText<'a, E> {
    type Target = AsDebug<'a, E>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a, E> Deref for AsDebug<'a, E> {
    type Target = AsName<'a, E>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// The signatures of a kind's messages. A constant that named them would be a cycle for a kind that asks itself.
#[cfg(feature = "durable")]
#[must_use]
pub fn messages_of<D: process_hub_durable::Durable>() -> &'static [Signature] {
    D::__MESSAGES
}
