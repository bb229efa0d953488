//! Decides whether a type might accept a value of another type. Where the shapes leave a doubt, the answer is yes.

use serde_json::Value;

use super::shape::{Members, Shape};

/// Whether the type `read` might accept some value of the type `written`.
pub(super) fn may_accept(read: &Shape, written: &Shape) -> bool {
    let read = simplified(read);
    let written = simplified(written);
    let is_nil = |shape: &Shape| matches!(shape, Shape::Option(_)) || shape.is_scalar("unit");

    match (&read, &written) {
        (Shape::Again | Shape::Samples(_), _) | (_, Shape::Again | Shape::Samples(_)) => true,
        _ if read.is_scalar("anything") || written.is_scalar("anything") => true,
        _ if is_nil(&read) && is_nil(&written) => true,
        (Shape::Option(read), written) => may_accept(read, written),
        (read, Shape::Option(written)) => may_accept(read, written),
        (Shape::Scalar(_), Shape::Scalar(_) | Shape::Enum(_)) | (Shape::Enum(_), Shape::Scalar(_)) => true,

        // An empty list fits every list. A struct also reads a list, as its fields in their order.
        (Shape::List(_), Shape::List(_)) => true,
        (Shape::List(item), Shape::Tuple(elements)) => elements.iter().all(|element| may_accept(item, element)),
        (Shape::Tuple(elements), Shape::List(item)) => elements.iter().all(|element| may_accept(element, item)),
        (Shape::Tuple(read), Shape::Tuple(written)) => {
            read.len() == written.len() && read.iter().zip(written).all(|(read, written)| may_accept(read, written))
        }
        (Shape::Struct(fields), Shape::List(item)) => required(fields).count() == 0 || may_begin_with(fields, item),
        (Shape::Struct(fields), Shape::Tuple(elements)) => elements.first().is_none_or(|it| may_begin_with(fields, it)),

        // A struct is a map, and so is a variant with content.
        (Shape::Map(..), Shape::Map(..) | Shape::Struct(_) | Shape::Enum(_)) => true,
        (Shape::Struct(_) | Shape::Enum(_), Shape::Map(..)) | (Shape::Enum(_), Shape::Enum(_)) => true,
        (Shape::Struct(fields), Shape::Struct(given)) => required(fields).all(|names| has_any(given, &names)),
        (Shape::Struct(fields), Shape::Enum(variants)) => {
            let has_content = variants.members.values().any(|it| !it.shape.is_scalar("nothing"));
            has_content && required(fields).all(|names| has_any(variants, &names))
        }
        (Shape::Enum(variants), Shape::Struct(given)) => {
            let may_be_one_entry = given.members.values().filter(|field| !field.may_be_omitted).count() <= 1;
            may_be_one_entry && (variants.accepts_others || share_a_name(variants, given))
        }
        _ => false,
    }
}

/// Whether `reader` knows a name that `writer` writes.
pub(super) fn share_a_name(reader: &Members, writer: &Members) -> bool {
    writer.members.keys().any(|name| reader.reading(name).is_some())
}

/// A blob is read like a list, and a type whose samples are all scalars counts as a scalar.
fn simplified(shape: &Shape) -> Shape {
    let is_scalar = |sample: &Value| sample.is_string() || sample.is_number() || sample.is_boolean();
    match shape {
        _ if shape.is_scalar("bytes") => Shape::List(Shape::Scalar("u8".to_owned()).into()),
        Shape::Samples(samples) if samples.values.iter().all(is_scalar) => Shape::Scalar("sample".to_owned()),
        _ => shape.clone(),
    }
}

/// All names of each required field.
fn required(fields: &Members) -> impl Iterator<Item = Vec<&String>> {
    let required = fields.members.iter().filter(|(_, field)| field.is_required);
    required.map(|(name, field)| [name].into_iter().chain(&field.aliases).collect())
}

fn has_any(members: &Members, names: &[&String]) -> bool {
    names.iter().any(|name| members.members.contains_key(*name))
}

fn may_begin_with(fields: &Members, written: &Shape) -> bool {
    let mut first = fields.members.values().filter(|field| field.position == 0);
    first.any(|field| may_accept(&field.shape, written))
}
