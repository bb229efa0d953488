//! Decides whether one release reads every value that another writes.

use serde_json::Value;

use super::Problem;
use super::shape::{Member, Members, Samples, Shape};

/// The direction of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// This release reads the values of the last one.
    Forward,
    /// The last release reads the values of this one, during the deployment and after a rollback.
    Back,
}

/// The category of a problem, which determines the waivers that apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// This release cannot read a value of the last one, or loses a part of it.
    Forward,
    /// The last release refuses a variant, field or request that is new.
    New,
    /// The last release refuses a changed type or a higher version.
    Changed,
    /// The last release accepts a value, but cannot store it again with all its parts.
    Erased,
    /// The last release keeps a new field of a stored value, but does not act on it.
    Ignored,
    /// This release refuses a value for a field that it has removed. No waiver excuses that.
    Unretired,
}

/// A problem with its category.
pub type Finding = (Fault, Problem);

/// Collects the problems of one direction.
pub(super) struct Comparison {
    pub(super) way: Way,
    /// Whether the reader would store a value again although it does not know all its parts.
    erases: bool,
    /// Whether the comparison is within the items of a list.
    is_in_list: bool,
    pub(super) found: Vec<Finding>,
    /// The places of the methods whose arguments have another layout in each release.
    pub(super) relaid: Vec<String>,
}

impl Comparison {
    pub(super) fn new(way: Way, erases: bool) -> Self {
        Self { way, erases, is_in_list: false, found: Vec::new(), relaid: Vec::new() }
    }

    /// `back` is the category of the problem if the last release is the reader.
    pub(super) fn report(&mut self, back: Fault, place: &str, text: String) {
        self.found.push((self.way.fault(back), Problem::new(place, text)));
    }

    /// The writer's name and the reader's.
    pub(super) fn names(&self) -> (&'static str, &'static str) {
        if self.way == Way::Forward {
            ("the last release", "this release")
        } else {
            ("this release", "the last release")
        }
    }

    pub(super) fn shapes(&mut self, place: &str, written: &Shape, read: &Shape) {
        match (written, read) {
            (Shape::Again, _) | (_, Shape::Again) => {}
            (Shape::Scalar(written), Shape::Scalar(read)) if holds(read, written) => {}
            (_, Shape::Scalar(read)) if read == "anything" => {}
            (Shape::Option(written), Shape::Option(read)) => self.shapes(place, written, read),
            (written, Shape::Option(read)) => self.shapes(place, written, read),
            (Shape::List(written), Shape::List(read)) => {
                let was_in_list = std::mem::replace(&mut self.is_in_list, true);
                self.shapes(&format!("{place}[]"), written, read);
                self.is_in_list = was_in_list;
            }
            (Shape::Map(written_key, written), Shape::Map(key, read)) => {
                self.shapes(&format!("{place}[key]"), written_key, key);
                self.shapes(&format!("{place}[]"), written, read);
            }
            (Shape::Tuple(written), Shape::Tuple(read)) if written.len() == read.len() => {
                for (at, (written, read)) in written.iter().zip(read).enumerate() {
                    self.shapes(&format!("{place}.{at}"), written, read);
                }
            }
            (Shape::Struct(written), Shape::Struct(read)) => self.fields(place, written, read),
            (Shape::Enum(written), Shape::Enum(read)) => self.variants(place, written, read),
            (Shape::Samples(written), Shape::Samples(read)) => self.samples(place, written, read),
            _ if is_blob(written) && is_blob(read) => {}
            _ => {
                let (writer, reader) = self.names();
                let written = named(written);
                let read = named(read);
                let text = format!(
                    "{writer} writes {written}, and {reader} reads {read}: keep the type, and add a field or variant; \
                     or convert the old values, and confirm that with `retired` and `one_way`"
                );
                self.report(Fault::Changed, place, text);
            }
        }
    }

    fn fields(&mut self, place: &str, written: &Members, read: &Members) {
        for (name, field) in &written.members {
            let place = format!("{place}.{name}");
            if let Some(reading) = read.reading(name) {
                self.shapes(&place, &field.shape, &reading.shape);
                self.aliases(&place, field, read);
            } else {
                self.unknown_field(&place, field, written, read);
            }
        }

        self.required_fields(place, written, read);
    }

    /// A stored value may still have a field under one of the last release's aliases.
    fn aliases(&mut self, place: &str, field: &Member, read: &Members) {
        if self.way == Way::Back {
            return;
        }

        for alias in &field.aliases {
            if read.reading(alias).is_none() {
                let place = format!("{place}/{alias}");
                self.report(Fault::Forward, &place, self.way.lacks("alias", &place));
            }
        }
    }

    /// Judges a written field that the reader does not know. It is harmless if the reader can skip it without a loss.
    fn unknown_field(&mut self, place: &str, field: &Member, written: &Members, read: &Members) {
        let (_, reader) = self.names();
        let reader_has_new_field = read.members.keys().any(|name| written.reading(name).is_none());

        if is_renamed(field, read) {
            let fault = if self.erases { Fault::Erased } else { Fault::Changed };
            self.report(fault, place, self.renamed());
        } else if !read.accepts_others {
            let text = format!("{reader} refuses this field: remove `deny_unknown_fields` one release earlier");
            self.report(Fault::New, place, text);
        } else if self.erases {
            self.ask_about_new("this new field", place);
        } else if reader_has_new_field && self.way == Way::Forward {
            let remedy = "if that is its new name, add an `alias`";
            let text = format!("this release drops this field, and has a new one: {remedy}");
            self.report(Fault::Forward, place, text);
        }
    }

    /// Only the user knows whether the last release's code stays right while it ignores a stored field.
    fn ask_about_new(&mut self, field: &str, place: &str) {
        let condition = if self.is_in_list {
            " It refuses a turn that edits, replaces or moves an item of the list."
        } else {
            ""
        };
        let text = format!(
            "may the last release ignore {field}? It keeps the value, but neither reads nor updates it.{condition} If \
             so, add `.ignorable({place:?})`. If not, as for a flag that freezes an account, raise `READS`, and use the \
             field with a higher `VERSION` one release later"
        );
        self.report(Fault::Ignored, place, text);
    }

    /// Reports the fields that the reader needs, and the writer may omit.
    fn required_fields(&mut self, place: &str, written: &Members, read: &Members) {
        let (writer, reader) = self.names();
        let is_always_written = |name: &String| written.members.get(name).is_some_and(|field| !field.may_be_omitted);

        for (name, field) in &read.members {
            let is_present = is_always_written(name) || field.aliases.iter().any(is_always_written);
            if field.is_required && !is_present {
                let when = if self.way == Way::Back { " one release earlier" } else { "" };
                let text =
                    format!("{reader} needs this field, which {writer} omits: give it `#[serde(default)]`{when}");
                self.report(Fault::Changed, &format!("{place}.{name}"), text);
            }
        }
    }

    fn variants(&mut self, place: &str, written: &Members, read: &Members) {
        for (name, variant) in &written.members {
            let place = format!("{place}::{name}");
            if let Some(reading) = read.reading(name) {
                self.arguments(&place, variant.content(), reading.content());
                self.required_arguments(&place, variant.content(), reading.content());
            } else {
                self.unknown_variant(&place, variant, read);
            }
        }
    }

    /// Judges a written variant that the reader does not know.
    fn unknown_variant(&mut self, place: &str, variant: &Member, read: &Members) {
        // `#[serde(other)]` takes only variants without content.
        let is_read_as_other = read.accepts_others && variant.shape.is_scalar("nothing");

        if is_renamed(variant, read) {
            self.report(Fault::New, place, self.renamed());
        } else if !is_read_as_other {
            self.report(Fault::New, place, self.way.lacks("variant", place));
        } else if self.erases {
            let remedy = "raise `READS`, and use the variant one release later";
            let text =
                format!("the last release would refuse a turn that stores this variant as its `other`: {remedy}");
            self.report(Fault::Erased, place, text);
        } else if self.way == Way::Forward {
            self.report(Fault::Forward, place, self.way.lacks("variant", place));
        }
    }

    fn renamed(&self) -> String {
        format!(
            "{} cannot read this name: add a new name as an `alias`, and swap the names one release later",
            self.names().1
        )
    }

    /// Only this release's code is at hand, so both directions begin with the last release's samples.
    fn samples(&mut self, place: &str, written: &Samples, read: &Samples) {
        match self.way {
            Way::Forward => self.samples_forward(place, written, read),
            Way::Back => self.samples_back(place, read, written),
        }
    }

    /// This release must read each sample of the last one.
    fn samples_forward(&mut self, place: &str, last: &Samples, this: &Samples) {
        let Some(rewrite) = this.rewrite else { return };
        for sample in &last.values {
            if let Err(error) = rewrite(sample) {
                self.report(Fault::Forward, place, format!("this release cannot read {sample}: {error}"));
            }
        }
    }

    /// This release must write each sample of the last one as it was, and have no sample of a new form.
    fn samples_back(&mut self, place: &str, last: &Samples, this: &Samples) {
        let Some(rewrite) = this.rewrite else { return };
        for sample in &last.values {
            // The other direction reports a sample that this release cannot read.
            let Ok(again) = rewrite(sample) else { continue };

            if !covers(&again, sample) {
                let text = format!("this release writes {again} in place of {sample}: change it in two releases");
                self.report(Fault::Changed, place, text);
            } else if self.erases && again != *sample {
                self.ask_about_new(&format!("the new fields in {again}"), place);
            }
        }

        for new in &this.values {
            let is_known = last.values.iter().any(|old| covers(new, old));
            if !is_known {
                self.report(Fault::New, place, Way::Back.lacks(&format!("sample, {new}"), place));
            }
        }
    }
}

impl Way {
    pub(super) fn fault(self, back: Fault) -> Fault {
        if self == Self::Forward { Fault::Forward } else { back }
    }

    /// The problem of an ordinary kind that hands over a state only in the writer's release.
    pub(super) fn lacks_handover(self, place: &str) -> String {
        match self {
            Self::Forward => format!(
                "this release takes no state, so the children would stay on the old nodes: keep the handover, or accept the loss with `.retired({place:?})`"
            ),
            Self::Back => format!(
                "the last release takes no state, so a child cannot move back: give up the rollback with `.one_way({place:?})`"
            ),
        }
    }

    /// The problem of a thing that only the writer has.
    pub(super) fn lacks(self, thing: &str, place: &str) -> String {
        match self {
            Self::Forward => format!(
                "this release lacks this {thing}, which may be stored: keep it, or add `.retired({place:?})` once the store has none"
            ),
            Self::Back => format!(
                "the last release lacks this {thing}: use it one release later, and add `.unused({place:?})` until then"
            ),
        }
    }
}

/// Whether the reader knows a written field or variant only under one of the writer's aliases.
fn is_renamed(member: &Member, read: &Members) -> bool {
    member.aliases.iter().any(|alias| read.members.contains_key(alias))
}

/// Whether every value of the scalar `written` is one of `read`.
fn holds(read: &str, written: &str) -> bool {
    if read == written || read == "anything" {
        return true;
    }

    let (Some(read), Some(written)) = (Integer::parse(read), Integer::parse(written)) else { return false };
    let loses_sign = written.is_signed && !read.is_signed;
    read.bits > written.bits && !loses_sign
}

/// A scalar such as `u8` or `i64`.
struct Integer {
    is_signed: bool,
    bits: u8,
}

impl Integer {
    fn parse(name: &str) -> Option<Self> {
        let bits = name.strip_prefix(['i', 'u'])?.parse().ok()?;
        Some(Self { is_signed: name.starts_with('i'), bits })
    }
}

fn is_blob(shape: &Shape) -> bool {
    match shape {
        Shape::List(item) => matches!(&**item, Shape::Scalar(name) if name == "u8"),
        shape => matches!(shape, Shape::Scalar(name) if name == "bytes"),
    }
}

/// Whether `new` is `old`, perhaps with further fields.
fn covers(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(key, old)| new.get(key).is_some_and(|new| covers(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| covers(new, old))
        }
        _ => new == old,
    }
}

fn named(shape: &Shape) -> String {
    match shape {
        Shape::Scalar(name) => name,
        Shape::Tuple(elements) => return format!("a tuple of {}", elements.len()),
        Shape::Option(_) => "an option",
        Shape::List(_) => "a list",
        Shape::Map(..) => "a map",
        Shape::Struct(_) => "a struct",
        Shape::Enum(_) => "an enum",
        Shape::Again | Shape::Samples(_) => "a type with samples",
    }
    .to_owned()
}
