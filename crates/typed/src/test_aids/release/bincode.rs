//! Finds the changes of a type that bincode cannot follow. Bincode writes no names and no types, only positions.

use super::Problem;
use super::shape::{Members, Shape};

const TEXT: &str = "bincode has no names, so a changed type is refused or misread: keep the type, or return to the default `ENCODING` one release earlier";

/// A new or removed last variant is left to the comparison of names.
pub(super) fn changes(place: &str, last: &Shape, this: &Shape) -> Vec<Problem> {
    match (last, this) {
        (Shape::Again, _) | (_, Shape::Again) | (Shape::Samples(_), Shape::Samples(_)) => Vec::new(),
        (Shape::Scalar(last), Shape::Scalar(this)) if last == this => Vec::new(),
        (Shape::Option(last), Shape::Option(this)) => changes(place, last, this),
        (Shape::List(last), Shape::List(this)) => changes(&format!("{place}[]"), last, this),
        (Shape::Map(last_key, last), Shape::Map(key, this)) => {
            let keys = changes(&format!("{place}[key]"), last_key, key);
            [keys, changes(&format!("{place}[]"), last, this)].concat()
        }
        (Shape::Tuple(last), Shape::Tuple(this)) if last.len() == this.len() => {
            let pairs = last.iter().zip(this).enumerate();
            pairs
                .flat_map(|(at, (last, this))| changes(&format!("{place}.{at}"), last, this))
                .collect()
        }
        (Shape::Struct(last), Shape::Struct(this)) if has_the_same_fields(last, this) => {
            members(&format!("{place}."), last, this)
        }
        (Shape::Enum(last), Shape::Enum(this)) => members(&format!("{place}::"), last, this),
        _ => vec![Problem::new(place, TEXT.to_owned())],
    }
}

fn has_the_same_fields(last: &Members, this: &Members) -> bool {
    last.members.len() == this.members.len() && last.members.keys().all(|name| this.reading(name).is_some())
}

fn members(prefix: &str, last: &Members, this: &Members) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, before) in &last.members {
        let place = format!("{prefix}{name}");
        match this.reading(name) {
            Some(now) if now.position == before.position => problems.extend(changes(&place, &before.shape, &now.shape)),
            Some(_) => problems.push(Problem::new(&place, TEXT.to_owned())),
            None => {}
        }
    }

    problems
}
