//! Under serde_json's feature `arbitrary_precision`, which any dependency can turn on, a JSON number writes itself as a
//! struct with its text. A build without the feature would read that as an object, so the writer makes it a number.

use serde::Serialize;

use super::{read, write};

/// The only field of that struct.
pub(super) const FIELD: &str = "$serde_json::private::Number";

/// Encodes the number in the struct's field as a build without the feature does. `None` if that would change its value.
#[cold]
pub(super) fn plain<T: Serialize + ?Sized>(field: &T) -> Option<Vec<u8>> {
    let text: String = read(&write(field, Vec::new()).ok()?, None).ok()?;
    let written = if let Ok(number) = text.parse::<u64>() {
        write(&number, Vec::new())
    } else if let Ok(number) = text.parse::<i64>() {
        write(&number, Vec::new())
    } else {
        write(&exact_float(&text)?, Vec::new())
    };
    written.ok()
}

fn exact_float(text: &str) -> Option<f64> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    let is_integer = !text.contains(['.', 'e', 'E']);
    let is_exact = significant_digits(text) == significant_digits(&format!("{number:e}"));
    (is_exact && !is_integer).then_some(number)
}

fn significant_digits(text: &str) -> String {
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
}
