//! Activities and asks, as users see them. Both are *requests*: stored with the turn that makes them, carried out after
//! its write, and answered by a message.

mod activity;
mod failure;
mod limits;

use std::fmt;

use bytes::Bytes;
use process_hub_typed::__private::layer;
use process_hub_typed::CodecError;
use serde::de::DeserializeOwned;

pub use self::activity::{Activity, ActivityError, Attempt};
pub(crate) use self::activity::{AnyActivity, MAX_ACTIVITY};
pub use self::failure::{FailedAttempt, Failure, FailureKind};
pub use self::limits::{Limits, Rate};
use crate::kind::Durable;
use crate::record::Pending;
use crate::wire::{Refusal, Why};

/// Turns an encoded request and its result into a message.
type Convert<M> = Box<dyn Fn(&[u8], Result<Bytes, Failure>) -> Result<M, CodecError>>;

/// Turns an encoded activity and one of its attempts into a message.
type ConvertAttempt<M> = Box<dyn Fn(&[u8], FailedAttempt) -> Result<M, CodecError>>;

/// Turns the name, the key and the failure of an unreadable request into a message.
type Unreadable<M> = fn(String, Option<String>, Failure) -> M;

/// The activities that a kind runs and the kinds that it asks, with the messages that their results become: see
/// [`Durable::results`].
pub struct Results<D: Durable> {
    activities: Vec<(AnyActivity, Convert<D::Message>)>,
    asks: Vec<(&'static str, Convert<D::Message>)>,
    notices: Vec<(&'static str, ConvertAttempt<D::Message>)>,
    unreadable: Option<Unreadable<D::Message>>,
}

impl<D: Durable> Results<D> {
    /// Lets the kind [run](crate::Turn::run) the activity `A`. `message` is usually a variant of the kind's message
    /// type, such as `Charged(Charge, Result<Receipt, Failure>)`.
    pub fn activity<A: Activity>(&mut self, message: fn(A, Result<A::Output, Failure>) -> D::Message) -> &mut Self {
        self.activities.push((AnyActivity::of::<A>(), convert(layer::decode, message)));
        self
    }

    /// Passes each failed attempt of the activity `A` to the child, as a message such as `Tried(Charge, FailedAttempt)`.
    /// The next attempt and the result wait until the child has handled that message. The attempt may still take effect,
    /// so undo nothing before the result.
    pub fn failed_attempt<A: Activity>(&mut self, message: fn(A, FailedAttempt) -> D::Message) -> &mut Self {
        let convert: ConvertAttempt<D::Message> =
            Box::new(move |request, failed| Ok(message(layer::decode(request)?, failed)));
        self.notices.push((A::NAME, convert));
        self
    }

    /// Lets the kind [ask](crate::Turn::ask) children of the kind `R`. `message` gets the question and its reply.
    pub fn ask<R: Durable>(
        &mut self,
        message: impl Fn(R::Message, Result<R::Reply, Failure>) -> D::Message + 'static,
    ) -> &mut Self {
        self.asks.push((R::KIND, convert(crate::kind::decode_message::<R>, message)));
        self
    }

    /// Takes the failure of a request that this release cannot read or does not declare, once an operator has
    /// [failed](crate::Durables::fail_request) it. `message` gets the activity's name and key, or the asked kind and `None`.
    pub fn unreadable(&mut self, message: fn(String, Option<String>, Failure) -> D::Message) -> &mut Self {
        self.unreadable = Some(message);
        self
    }

    pub(crate) fn declared() -> Self {
        let mut results = Self { activities: Vec::new(), asks: Vec::new(), notices: Vec::new(), unreadable: None };
        D::results(&mut results);
        results
    }

    pub(crate) fn activities(&self) -> impl Iterator<Item = AnyActivity> {
        self.activities.iter().map(|(activity, _)| *activity).map(|mut activity| {
            activity.policy.has_notices = self.notices.iter().any(|(name, _)| *name == activity.policy.name);
            activity
        })
    }

    pub(crate) fn asked_kinds(&self) -> impl Iterator<Item = &'static str> {
        self.asks.iter().map(|(kind, _)| *kind)
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        self.activities().try_for_each(|activity| activity.check())?;
        let activities = self.activities().map(|activity| ("the activity", activity.policy.name));
        let notices = self.notices.iter().map(|(name, _)| ("failed attempts of", *name));
        let all: Vec<_> = activities
            .chain(notices)
            .chain(self.asked_kinds().map(|kind| ("asks of", kind)))
            .collect();
        if let Some((name, _)) = self.notices.iter().find(|(name, _)| !all.contains(&("the activity", *name))) {
            return Err(format!("kind `{}` takes failed attempts of `{name}`: add `on.activity(…)` for it", D::KIND));
        }

        match all.iter().enumerate().find(|(at, one)| all[..*at].contains(one)) {
            Some((_, (sort, name))) => {
                Err(format!("kind `{}` declares {sort} `{name}` twice in `results`: remove or rename one", D::KIND))
            }
            None => Ok(()),
        }
    }

    /// The message that a request's notice or result becomes. `None` for a notice that this release does not take.
    pub(crate) fn message(&self, pending: &Pending) -> Result<Option<D::Message>, Refusal> {
        if let Some(failed) = pending.failed_attempt() {
            let declared = self.notices.iter().find(|(name, _)| *name == pending.name);
            return declared
                .map(|(_, convert)| convert(&pending.request, failed).map_err(misfit))
                .transpose();
        }

        self.declared_message(pending)
            .map(Some)
            .or_else(|refusal| match (self.unreadable, pending.result()) {
                (Some(message), Some(Err(failure))) if pending.is_failed_by_operator() => {
                    Ok(Some(message(pending.name.to_string(), pending.key().map(ToString::to_string), failure)))
                }
                _ => Err(refusal),
            })
    }

    fn declared_message(&self, pending: &Pending) -> Result<D::Message, Refusal> {
        let convert = match pending.key() {
            Some(_) => self
                .activities
                .iter()
                .find(|(it, _)| it.policy.name == pending.name)
                .map(|(_, it)| it),
            None => self.asks.iter().find(|(kind, _)| *kind == pending.name).map(|(_, it)| it),
        };

        let undeclared = || Refusal::new(Why::BadMessage, "this release does not declare it in `results`");
        let (convert, result) = convert.zip(pending.result()).ok_or_else(undeclared)?;
        convert(&pending.request, result).map_err(misfit)
    }
}

fn misfit(error: CodecError) -> Refusal {
    Refusal::new(Why::BadMessage, format!("the request or its result does not fit this release: {error}"))
}

fn convert<Q: 'static, T: DeserializeOwned, M>(
    decode_request: fn(&[u8]) -> Result<Q, CodecError>,
    message: impl Fn(Q, Result<T, Failure>) -> M + 'static,
) -> Convert<M> {
    Box::new(move |request, result| {
        let result = match result {
            Ok(output) => Ok(layer::decode(&output)?),
            Err(failure) => Err(failure),
        };
        Ok(message(decode_request(request)?, result))
    })
}

impl<D: Durable> fmt::Debug for Results<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.activities().map(|it| it.policy.name))
            .entries(self.asked_kinds())
            .finish()
    }
}
