//! Compares the parameters of a method, or of `start`, by the rule that `process_hub_codec::__private::parameters` reads them with.

use process_hub_codec::__private::parameters::{Layout, Signature, Style};
use serde::{Deserialize, Serialize};

use super::compare::{Comparison, Fault, Way};
use super::confusion::{may_accept, share_a_name};
use super::shape::{Shape, is_default};

/// The parameters of a method, as a description holds them. A release has these only if its nodes read other layouts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Parameters {
    style: Style,
    names: Vec<String>,
    /// See [`Signature::has_distinct_first`].
    #[serde(default, skip_serializing_if = "is_default")]
    has_distinct_first: bool,
    /// The parameters of earlier releases, whose arguments may still be stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<Removed>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Removed {
    position: usize,
    name: String,
    /// Whether the argument was written with its name.
    is_named: bool,
    shape: Shape,
}

/// The content of a variant, or a whole type. It has parameters if it holds the arguments of a method or of `start`.
#[derive(Clone, Copy)]
pub(super) struct Content<'a> {
    pub(super) shape: &'a Shape,
    pub(super) parameters: Option<&'a Parameters>,
}

/// A method in one release.
struct Method<'a> {
    shape: &'a Shape,
    parameters: &'a Parameters,
    layout: Layout,
    arguments: Vec<Argument<'a>>,
}

struct Argument<'a> {
    name: &'a str,
    shape: &'a Shape,
    is_optional: bool,
    may_be_omitted: bool,
}

impl Parameters {
    pub(super) fn of(signature: &Signature) -> Self {
        Self {
            style: signature.style,
            names: signature.parameters.iter().map(|it| it.name.to_owned()).collect(),
            has_distinct_first: signature.has_distinct_first(),
            removed: Vec::new(),
        }
    }

    /// Notes the parameters that `last` or an earlier release had, and whose positions are still free.
    pub(super) fn remember_removed(&mut self, shape: &Shape, last: Content<'_>) {
        let this = Content { shape, parameters: Some(self) };
        let Some((last, this)) = Method::of(last).zip(Method::of(this)) else { return };

        let former = last.arguments.iter().enumerate().map(|(position, argument)| Removed {
            position,
            name: argument.name.to_owned(),
            is_named: last.layout == Layout::Map,
            shape: argument.shape.clone(),
        });
        let all = last.parameters.removed.iter().cloned().chain(former);
        self.removed = all.filter(|removed| this.successor_of(removed).is_none()).collect();
    }
}

impl<'a> Method<'a> {
    /// `None` without parameters, or if the shape hides them.
    fn of(Content { shape, parameters }: Content<'a>) -> Option<Self> {
        let parameters = parameters?;
        let layout = parameters.style.layout(parameters.names.len());
        let unnamed = |name, shape: &'a Shape| Argument {
            name,
            shape,
            is_optional: matches!(shape, Shape::Option(_)) || shape.is_scalar("unit"),
            may_be_omitted: false,
        };
        let argument = |(at, name): (usize, &'a String)| match (layout, shape) {
            (Layout::Value, _) => Some(unnamed(name, shape)),
            (Layout::List, Shape::Tuple(elements)) => Some(unnamed(name, elements.get(at)?)),
            (Layout::Map, Shape::Struct(fields)) => fields.members.get(name).map(|field| Argument {
                name,
                shape: &field.shape,
                is_optional: !field.is_required,
                may_be_omitted: field.may_be_omitted,
            }),
            _ => None,
        };

        let arguments = parameters.names.iter().enumerate().map(argument).collect::<Option<_>>()?;
        Some(Self { shape, parameters, layout, arguments })
    }

    /// A list can mark only its first argument, all but the last, or all.
    fn marks_as_required(&self, at: usize) -> bool {
        let last_required = self.arguments.iter().rposition(|argument| !argument.is_optional);
        match (self.layout, last_required) {
            (Layout::List, Some(last @ 1..)) => at <= last || at + 1 < self.arguments.len(),
            _ => !self.arguments[at].is_optional,
        }
    }

    fn position_of(&self, name: &str) -> Option<usize> {
        self.arguments.iter().position(|argument| argument.name == name)
    }

    /// The parameter that would get the stored arguments of a removed one.
    fn successor_of(&self, removed: &Removed) -> Option<&Argument<'a>> {
        if removed.is_named && self.layout == Layout::Map {
            self.arguments.get(self.position_of(&removed.name)?)
        } else {
            self.arguments.get(removed.position)
        }
    }
}

impl Comparison {
    /// Compares two contents by their parameters if both have some, and otherwise by their shapes.
    pub(super) fn arguments(&mut self, place: &str, written: Content<'_>, read: Content<'_>) {
        let Some((written, read)) = Method::of(written).zip(Method::of(read)) else {
            return self.shapes(place, written.shape, read.shape);
        };
        if self.way == Way::Forward {
            self.reused_positions(place, &written, &read);
        }
        if written.layout != Layout::Map && read.layout != Layout::Map {
            self.moved_parameters(place, &written, &read);
        }

        // One struct has the same form as its fields have as parameters.
        let has_other_length = read.layout == Layout::List && written.arguments.len() != read.arguments.len();
        let is_relaid = written.layout != read.layout || has_other_length;
        if !is_relaid || fits(written.shape, read.shape) && fits(read.shape, written.shape) {
            return self.shapes(place, written.shape, read.shape);
        }

        self.relaid.push(place.to_owned());
        if let Some(text) = obstacle(&written, &read).or_else(|| obstacle(&read, &written)) {
            return self.report(Fault::Changed, place, text);
        }

        let (writer, reader) = self.names();
        for (at, parameter) in read.arguments.iter().enumerate() {
            let place = format!("{place}.{}", parameter.name);
            match written.arguments.get(at) {
                Some(argument) => self.shapes(&place, argument.shape, parameter.shape),
                None if parameter.is_optional => {}
                None => {
                    let remedy = "only a last parameter that is an `Option` may be added or removed (with `default`, if it has `#[serde(with)]`)";
                    let text = format!("{reader} needs this parameter, which {writer} omits: {remedy}");
                    self.report(Fault::Changed, &place, text);
                }
            }
        }
    }

    /// Reports the arguments of a method that the writer marks as required, and for which the reader has no parameter.
    pub(super) fn required_arguments(&mut self, place: &str, written: Content<'_>, read: Content<'_>) {
        let Some((written, read)) = Method::of(written).zip(Method::of(read)) else { return };
        let (writer, reader) = self.names();
        for (at, argument) in written.arguments.iter().enumerate() {
            let is_taken = match (written.layout, read.shape.without_options()) {
                (Layout::Map, Shape::Struct(fields)) if fields.reading(argument.name).is_some() => true,
                (Layout::Map, _) if read.layout == Layout::Map => false,
                _ => at < read.arguments.len(),
            };
            let is_struct_of_parameters = written.layout == Layout::Value && read.layout == Layout::Map;
            if is_taken || is_struct_of_parameters || !written.marks_as_required(at) {
                continue;
            }

            let remedy = match (argument.is_optional, self.way) {
                (true, _) => "a method with the option `tuple` gains or loses one `Option` in a release",
                (false, Way::Forward) => "make it an `Option` one release earlier",
                (false, Way::Back) => "add it as an `Option`, or add a new method",
            };
            let text = format!("{writer} requires this argument, so {reader} refuses the message: {remedy}");
            self.report(Fault::Changed, &format!("{place}.{}", argument.name), text);
        }
    }

    fn reused_positions(&mut self, place: &str, last: &Method<'_>, this: &Method<'_>) {
        for removed in &last.parameters.removed {
            let Some(successor) = this.successor_of(removed) else { continue };
            if successor.name != removed.name || !fits(&removed.shape, successor.shape) {
                let place = format!("{place}.{}", successor.name);
                let text = format!(
                    "this parameter would get the stored values of the removed `{}`: restore that parameter and add the new one after it, or add `.retired({place:?})` once no such value is stored",
                    removed.name
                );
                self.report(Fault::Forward, &place, text);
            }
        }
    }

    /// Without names in the written form, parameters of the same type would silently get each other's values.
    fn moved_parameters(&mut self, place: &str, written: &Method<'_>, read: &Method<'_>) {
        for (at, argument) in written.arguments.iter().enumerate() {
            if read.position_of(argument.name).is_some_and(|position| position != at) {
                let text = "this parameter is written by its position, which has changed: keep the order, and add or remove only a last parameter";
                self.report(Fault::Changed, &format!("{place}.{}", argument.name), text.to_owned());
            }
        }
    }
}

fn fits(written: &Shape, read: &Shape) -> bool {
    let mut comparison = Comparison::new(Way::Forward, false);
    comparison.shapes("", written, read);
    comparison.found.is_empty()
}

/// Why a node cannot convert between the layouts of `one` and `other`, with the remedy. The caller tries both orders.
fn obstacle(one: &Method<'_>, other: &Method<'_>) -> Option<String> {
    let has_other_style = match (one.layout, other.layout) {
        (Layout::Map, Layout::List) => true,
        (Layout::Value, Layout::Map) => one.parameters.style != Style::Usual,
        (Layout::Value, Layout::List) => one.parameters.style != Style::Tuple,
        _ => return None,
    };
    if has_other_style {
        return Some("only one release has the option `tuple`: keep the method's options".to_owned());
    }

    let only = one.arguments.first()?.name;
    let keeps_name = other.arguments.first().is_some_and(|it| it.name == only && !it.may_be_omitted);
    if other.layout == Layout::Map && !keeps_name {
        return Some(format!(
            "a node finds the only argument among several by its name: keep `{only}` first, without a new name or `skip_serializing_if`, and rename it in another release"
        ));
    }

    are_confusable(one, other).then(|| {
        format!(
            "a value of `{only}` could be confused with several arguments: keep the parameters, and add a new method, or a field to a struct; for `start`, take one struct, and convert the old arguments in `migrate_args`"
        )
    })
}

fn are_confusable(single: &Method<'_>, several: &Method<'_>) -> bool {
    // A reader takes a map with the name of a parameter for its own layout.
    let has_name_of_parameter = match (single.shape.without_options(), several.shape) {
        (Shape::Struct(own) | Shape::Enum(own), Shape::Struct(parameters)) => share_a_name(parameters, own),
        _ => false,
    };
    let is_distinct = single.parameters.has_distinct_first && several.parameters.has_distinct_first;
    let may_misread = may_accept(single.shape, several.shape) || may_accept(several.shape, single.shape);
    has_name_of_parameter || !is_distinct || may_misread
}
