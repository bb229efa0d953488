//! Finds two methods of which one could get the messages of the other.

use super::{ArgumentForm, Method, Role, types};

/// The error for the second method, if the two clash.
pub(super) fn between(first: &Method, second: &Method) -> Option<String> {
    let both = |is_so: fn(&Method) -> bool| first.role == second.role && is_so(first) && is_so(second);
    if let Some(name) = shared_name(first, second) {
        Some(format!("`{}` has the written name \"{name}\" too: change one `name` or `alias`", first.ident))
    } else if both(|method| method.is_untagged) {
        Some("a second `untagged` method could get the messages of the first: remove one `untagged`".into())
    } else if both(|method| method.role == Role::Alarm && !method.arguments.is_empty()) {
        Some("only one method can take the names of all other alarms: remove this method's parameter".into())
    } else {
        untagged_clash(first, second).or_else(|| untagged_clash(second, first))
    }
}

/// Calls, queries and results share the enum of replies, and so their names. Alarms have names of their own.
fn shared_name<'a>(first: &Method, second: &'a Method) -> Option<&'a String> {
    let is_taken = |name: &&String| **name == first.name || first.aliases.contains(*name);
    let name = [&second.name].into_iter().chain(&second.aliases).find(is_taken);
    name.filter(|_| (first.role == Role::Alarm) == (second.role == Role::Alarm))
}

/// Serde tries the written names first. So an untagged text or map, which a caller chooses, could run the other method.
fn untagged_clash(untagged: &Method, other: &Method) -> Option<String> {
    let [argument] = &untagged.arguments[..] else { return None };
    let shares_enum = other.role == untagged.role || untagged.role == Role::Call && other.role.is_result();
    if !untagged.is_untagged || untagged.form_of(1) != ArgumentForm::Tuple || !shares_enum {
        return None;
    }

    let is_written_as_text = other.arguments.is_empty() && other.form_of(0) == ArgumentForm::Tuple;
    let untagged = &untagged.ident;
    let other = &other.ident;
    let remedy = match types::name_without_option(&argument.ty)?.as_str() {
        "String" if is_written_as_text => format!("add the option `fields` to `{other}`"),
        "BTreeMap" | "HashMap" => "remove `untagged`".to_owned(),
        _ => return None,
    };
    Some(format!("the untagged argument of `{untagged}` could be read as a message to `{other}`: {remedy}"))
}
