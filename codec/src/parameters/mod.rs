//! Reads the arguments that a release with more or fewer parameters has written.
//!
//! The written form depends on the number of parameters: nothing for none, the value for one, and a map or a list for
//! several. So once the ordinary reading has failed, the reader puts the written values into its own form, and reads
//! that. The macros describe each signature, because a type does not show which of its parts are parameters.

mod outline;

use serde::de::DeserializeOwned;

use self::outline::{Form, Outline};
use crate::PACK_PREFIX;
use crate::pack::Splitter;
use crate::pack::parts::{self, NIL, Parts};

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
}

impl Parameter {
    /// A parameter of the type `T`.
    #[must_use]
    pub const fn of<T: DeserializeOwned>(name: &'static str) -> Self {
        Self { name, outline: Outline::of::<T> }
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

    /// The ways to put written arguments into this signature's layout, the most likely first. `content` is `None` if
    /// the writer has no parameter.
    fn readings<'a>(&self, content: Option<&'a [u8]>, splitter: &mut Splitter<'a>) -> Vec<Vec<u8>> {
        let layout = self.style.layout(self.parameters.len());
        let (Some(content), Some(first)) = (content, self.parameters.first()) else {
            return Vec::from_iter(self.without_arguments(layout));
        };

        match (layout, splitter.split(content)) {
            (Layout::Value, Some(parts)) => Vec::from_iter(self.first_of(first, parts).map(<[u8]>::to_vec)),
            // The map has this signature's layout, so one of its values is at fault.
            (Layout::Map, Some(Parts::Map(entries))) if entries.iter().any(|(key, _)| self.has(*key)) => Vec::new(),
            (Layout::Map, _) => vec![parts::entry(first.name, content)],
            (Layout::List, Some(Parts::List(items))) => {
                let several = (items.len() > 1).then_some(&items[..]);
                let alone = [content];
                let is_sequence = (first.outline)().form == Form::Sequence;
                let one = is_sequence.then_some(&alone[..]);
                several.into_iter().chain(one).filter_map(|it| self.list(it)).collect()
            }
            (Layout::List, _) => Vec::from_iter(self.list(&[content])),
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
    fn first_of<'a>(&self, first: &Parameter, parts: Parts<'a>) -> Option<&'a [u8]> {
        if !self.has_distinct_first() {
            return None;
        }

        match (self.style, parts) {
            (Style::Tuple, Parts::List(items)) if items.len() > 1 => Some(items[0]),
            (Style::Usual, Parts::Map(entries)) => {
                let (_, value) = entries.into_iter().find(|(key, _)| *key == Some(first.name))?;
                Some(value)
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

/// Reads a message, or the arguments of `start`, that the ordinary reading has refused. `signatures` describe `T`.
/// Returns `None` unless the value differs from a `T` only in optional or surplus arguments.
#[cold]
#[inline(never)]
#[must_use]
pub fn decode<T: DeserializeOwned>(bytes: &[u8], signatures: &[Signature]) -> Option<T> {
    readings(bytes, signatures)?
        .iter()
        .find_map(|reading| crate::decode_state(reading).ok())
}

fn readings(bytes: &[u8], signatures: &[Signature]) -> Option<Vec<Vec<u8>>> {
    let (mut splitter, value) = Splitter::new(bytes.strip_prefix(&PACK_PREFIX)?)?;
    let whole = splitter.split(value)?;

    // The mark, and the table of names of a dense value, to which the arguments still refer.
    let head = bytes.strip_suffix(value)?;
    if let [start @ Signature { names: [], .. }] = signatures {
        let readings = start.readings((value != NIL).then_some(value), &mut splitter);
        return Some(readings.iter().map(|arguments| [head, arguments].concat()).collect());
    }

    let (name, content) = match whole {
        Parts::Text(name) => (name, None),
        Parts::Map(entries) if let [(Some(name), content)] = entries[..] => (name, Some(content)),
        _ => return None,
    };
    let method = signatures.iter().find(|it| it.names.contains(&name))?;
    let readings = method.readings(content, &mut splitter);
    let message = |arguments: &Vec<u8>| [head, &parts::entry(name, arguments)].concat();
    Some(readings.iter().map(message).collect())
}
