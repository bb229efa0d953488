//! Reads the arguments that a release with more or fewer parameters has written.
//!
//! The written form depends on the number of parameters: nothing for none, the value for one, and a map or a list for
//! several. So once the ordinary reading has failed, the reader puts the written values into its own form, and reads
//! that. The macros describe each signature, because a type does not show which of its parts are parameters.
//!
//! A reader ignores a surplus argument, unless the sender has marked that argument as required.

mod outline;
mod required;
mod surplus;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use self::outline::{Form, Outline};
pub use self::required::{encode_message, encode_named};
use self::surplus::Surplus;
pub(crate) use self::surplus::{named_argument, required_argument};
use crate::__private::IgnoredFields;
use crate::pack::Splitter;
use crate::pack::parts::{self, NIL, Parts};
use crate::{Error, MAX_PAYLOAD_IN_MEMORY, MAX_STATE_IN_MEMORY, PACK_PREFIX};

/// The parameters of a method, or of `start`.
#[derive(Clone, Copy, Debug)]
pub struct Signature {
    /// The written name of the method, and then its aliases. Empty for `start`.
    pub names: &'static [&'static str],
    /// How the method writes its arguments.
    pub style: Style,
    /// The parameters, in their order.
    pub parameters: &'static [Parameter],
}

/// How a method writes its arguments, whatever their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Style {
    /// Several arguments form a map.
    Usual,
    /// Any number of arguments forms a map.
    Fields,
    /// Several arguments form a list.
    Tuple,
}

/// How one release writes the arguments of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// The method's name alone, or nil for `start`.
    Nothing,
    /// The value of the only argument.
    Value,
    /// A map with the names of the parameters.
    Map,
    /// A list in the order of the parameters.
    List,
}

/// One parameter of a [`Signature`].
#[derive(Clone, Copy, Debug)]
pub struct Parameter {
    /// The name under which a map has the argument.
    pub name: &'static str,
    outline: fn() -> Outline,
    has_default: bool,
}

/// A message, or the arguments of `start`.
#[derive(Debug)]
pub struct Decoded<T> {
    /// The value that was read.
    pub value: T,
    /// Names a written argument that no parameter has taken, unless that argument is nil.
    pub ignored: Option<String>,
}

/// The arguments of one method, as another release has written them.
#[derive(Clone, Copy)]
struct Written<'a> {
    /// `None` if the writer has no parameter.
    content: Option<&'a [u8]>,
    /// Whether the writer has marked any argument as required.
    has_required: bool,
}

/// One way to put written arguments into the reader's layout.
struct Reading {
    bytes: Vec<u8>,
    /// The arguments that are left out.
    surplus: Vec<Surplus>,
}

impl Reading {
    fn whole(bytes: Vec<u8>) -> Self {
        Self { bytes, surplus: Vec::new() }
    }
}

impl Parameter {
    /// A parameter of the type `T`.
    #[must_use]
    pub const fn of<T: DeserializeOwned>(name: &'static str) -> Self {
        Self { name, outline: Outline::of::<T>, has_default: false }
    }

    /// The same parameter with `#[serde(default)]`.
    #[must_use]
    pub const fn with_default(self) -> Self {
        Self { has_default: true, ..self }
    }

    fn is_optional(&self) -> bool {
        (self.outline)().is_optional
    }
}

impl Style {
    /// The layout of so many arguments.
    #[must_use]
    pub fn layout(self, count: usize) -> Layout {
        match (self, count) {
            (Self::Fields, _) | (Self::Usual, 2..) => Layout::Map,
            (_, 0) => Layout::Nothing,
            (_, 1) => Layout::Value,
            (Self::Tuple, _) => Layout::List,
        }
    }
}

impl Signature {
    /// Whether the first argument, written alone, differs in its form from the map or the list of several arguments.
    /// Otherwise a reader must not convert between the two: it might take a part of a changed value for the whole.
    #[must_use]
    pub fn has_distinct_first(&self) -> bool {
        let Some(first) = self.parameters.first() else { return false };
        match (self.style, (first.outline)().form) {
            (_, Form::Unknown) | (Style::Tuple, Form::NestedSequence) => false,
            (Style::Tuple, _) => true,
            (_, Form::Map) => false,
            (_, Form::Names(names)) => !names.contains(&first.name),
            _ => true,
        }
    }

    fn layout(&self) -> Layout {
        self.style.layout(self.parameters.len())
    }

    /// The ways to put written arguments into this signature's layout, the most likely first.
    fn readings<'a>(&self, written: Written<'a>, splitter: &mut Splitter<'a>) -> Vec<Reading> {
        let layout = self.layout();
        let (Some(content), Some(first)) = (written.content, self.parameters.first()) else {
            let surplus = Surplus::of_all(written, splitter);
            return Vec::from_iter(self.without_arguments(layout).map(|bytes| Reading { bytes, surplus }));
        };

        match (layout, splitter.split(content)) {
            (Layout::Value, Some(parts)) => Vec::from_iter(self.first_of(first, written, parts)),
            // The map has this signature's layout, so one of its values is at fault.
            (Layout::Map, Some(Parts::Map(entries))) if entries.iter().any(|entry| self.has(entry.name)) => Vec::new(),
            (Layout::Map, _) => vec![Reading::whole(parts::entry(first.name, content))],
            (Layout::List, Some(Parts::List(items))) => {
                let mut readings = Vec::new();
                if items.len() > 1 {
                    let surplus = Surplus::of_list(written, &items, self.parameters.len());
                    readings.extend(self.list(&items).map(|bytes| Reading { bytes, surplus }));
                }
                if (first.outline)().form == Form::Sequence {
                    readings.extend(self.list(&[content]).map(Reading::whole));
                }

                readings
            }
            (Layout::List, _) => Vec::from_iter(self.list(&[content]).map(Reading::whole)),
            (Layout::Nothing | Layout::Value, _) => Vec::new(),
        }
    }

    fn without_arguments(&self, layout: Layout) -> Option<Vec<u8>> {
        match layout {
            Layout::Nothing | Layout::Value => self.parameters.iter().all(Parameter::is_optional).then(|| NIL.to_vec()),
            Layout::Map => Some(parts::empty_map()),
            Layout::List => self.list(&[]),
        }
    }

    /// The first of several arguments.
    fn first_of(&self, first: &Parameter, written: Written<'_>, parts: Parts<'_>) -> Option<Reading> {
        if !self.has_distinct_first() {
            return None;
        }

        match (self.style, parts) {
            (Style::Tuple, Parts::List(items)) if items.len() > 1 => {
                Some(Reading { bytes: items[0].to_vec(), surplus: Surplus::of_list(written, &items, 1) })
            }
            (Style::Usual, Parts::Map(mut entries)) => {
                let at = entries.iter().position(|entry| entry.name == Some(first.name))?;
                let bytes = entries.remove(at).value.to_vec();
                Some(Reading { bytes, surplus: entries.iter().map(Surplus::of_entry).collect() })
            }
            _ => None,
        }
    }

    /// A list with an element for each parameter. `None` if `given` lacks an argument that is not optional.
    fn list(&self, given: &[&[u8]]) -> Option<Vec<u8>> {
        let argument = |(at, parameter): (usize, &Parameter)| match given.get(at) {
            Some(argument) => Some(*argument),
            None => parameter.is_optional().then_some(NIL),
        };
        let arguments: Option<Vec<_>> = self.parameters.iter().enumerate().map(argument).collect();
        Some(parts::list(&arguments?))
    }

    fn has(&self, name: Option<&str>) -> bool {
        self.parameters.iter().any(|parameter| Some(parameter.name) == name)
    }
}

/// Decodes a message, which a release with other parameters may have written. `signatures` describe `T`.
///
/// # Errors
/// When the value differs from a `T` in more than optional or surplus arguments, or its sender requires a surplus one.
#[inline]
pub fn decode_message<T: DeserializeOwned + 'static>(
    bytes: &Bytes,
    signatures: &[Signature],
) -> Result<Decoded<T>, Error> {
    if signatures.is_empty() {
        return crate::__private::decode_shared(bytes).map(|value| Decoded { value, ignored: None });
    }

    decode_within::<T, MAX_PAYLOAD_IN_MEMORY>(bytes, signatures)
}

/// Like [`decode_message`], for a value that may be as large as a state.
///
/// # Errors
/// As [`decode_message`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8], signatures: &[Signature]) -> Result<Decoded<T>, Error> {
    decode_within::<T, MAX_STATE_IN_MEMORY>(bytes, signatures)
}

fn decode_within<T: DeserializeOwned, const LIMIT: usize>(
    bytes: &[u8],
    signatures: &[Signature],
) -> Result<Decoded<T>, Error> {
    let mut skipped = IgnoredFields::default();
    match crate::read::<T, LIMIT>(bytes, Some(&mut skipped)) {
        Ok(value) if skipped.names.is_empty() => Ok(Decoded { value, ignored: None }),
        Ok(value) => Ok(Decoded { value, ignored: skipped_argument(bytes, signatures, &skipped) }),
        Err(error) => convert(bytes, signatures, error),
    }
}

/// Reads a message, or the arguments of `start`, that the ordinary reading has refused with `error`.
///
/// # Errors
/// As [`decode_message`].
#[cold]
#[inline(never)]
pub fn convert<T: DeserializeOwned>(bytes: &[u8], signatures: &[Signature], error: Error) -> Result<Decoded<T>, Error> {
    for reading in readings(bytes, signatures).unwrap_or_default() {
        if let Ok(value) = crate::__private::decode_large(&reading.bytes) {
            return Ok(Decoded { value, ignored: surplus::judge(reading.surplus)? });
        }
    }

    Err(error)
}

/// An encoded value, taken apart as far as the arguments.
struct Request<'a> {
    /// The mark, and the table of names of a dense value, to which the arguments still refer.
    head: &'a [u8],
    /// `None` for `start`.
    method: Option<&'a str>,
    signature: &'a Signature,
    written: Written<'a>,
    splitter: Splitter<'a>,
}

impl<'a> Request<'a> {
    fn of(bytes: &'a [u8], signatures: &'a [Signature]) -> Option<Self> {
        let (mut splitter, value) = Splitter::new(bytes.strip_prefix(&PACK_PREFIX)?)?;
        let whole = splitter.split(value)?;
        let head = bytes.strip_suffix(value)?;

        if let [signature @ Signature { names: [], .. }] = signatures {
            let written = Written { content: (value != NIL).then_some(value), has_required: false };
            return Some(Self { head, method: None, signature, written, splitter });
        }

        let (name, written) = match whole {
            Parts::Text(name) => (name, Written { content: None, has_required: false }),
            Parts::Map(entries) if let [only] = entries[..] => {
                (only.name?, Written { content: Some(only.value), has_required: only.is_required() })
            }
            _ => return None,
        };
        let signature = signatures.iter().find(|it| it.names.contains(&name))?;
        Some(Self { head, method: Some(name), signature, written, splitter })
    }
}

/// The readings of the whole value.
fn readings(bytes: &[u8], signatures: &[Signature]) -> Option<Vec<Reading>> {
    let Request { head, method, signature, written, mut splitter } = Request::of(bytes, signatures)?;
    let mut readings = signature.readings(written, &mut splitter);
    for reading in &mut readings {
        if let Some(name) = method {
            reading.bytes = parts::entry(name, &reading.bytes);
        }
        reading.bytes.splice(..0, head.iter().copied());
    }

    Some(readings)
}

/// Names an argument among the fields that the ordinary reading has skipped. The others belong to the user's types.
#[cold]
fn skipped_argument(bytes: &[u8], signatures: &[Signature], skipped: &IgnoredFields) -> Option<String> {
    let Request { signature, written, mut splitter, .. } = Request::of(bytes, signatures)?;
    let (Layout::Map, Parts::Map(entries)) = (signature.layout(), splitter.split(written.content?)?) else {
        return None;
    };

    let is_skipped = |name| !signature.has(name) && skipped.names.iter().any(|it| Some(it.as_str()) == name);
    let surplus = entries.iter().filter(|entry| is_skipped(entry.name)).map(Surplus::of_entry);
    surplus::judge(surplus.collect()).ok()?
}
