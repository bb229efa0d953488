//! The table of field and variant names at the start of a value in the dense (space-saving) form.

use std::collections::BTreeMap;

use rmp::encode;

use super::{Error, MAX_NAME_LEN, NAMED, TABLE};

/// Numbers each list of names that a value uses: the fields of a struct, or the name of a variant.
#[derive(Default)]
pub(super) struct Names {
    numbers: BTreeMap<Vec<&'static str>, u32>,
    /// The names of the fields written so far in all unfinished structs. Those of the innermost struct come last.
    pending_names: Vec<&'static str>,
}

impl Names {
    pub(super) fn push(&mut self, name: &'static str) {
        self.pending_names.push(name);
    }

    /// Takes the last `count` names as one list, and returns its number.
    pub(super) fn take(&mut self, count: usize) -> Result<i64, Error> {
        let start = self.pending_names.len().saturating_sub(count);
        let list = &self.pending_names[start..];
        let number = match self.numbers.get(list) {
            Some(number) => *number,
            None => {
                if let Some(name) = list.iter().find(|name| name.len() > MAX_NAME_LEN) {
                    return Err(Error::new(format_args!("the name `{name}` has more than {MAX_NAME_LEN} bytes")));
                }
                let number = u32::try_from(self.numbers.len()).map_err(Error::new)?;
                self.numbers.insert(list.to_vec(), number);
                number
            }
        };

        self.pending_names.truncate(start);
        Ok(number.into())
    }

    /// The encoded table.
    pub(super) fn table(self) -> Result<Vec<u8>, Error> {
        let mut lists = Vec::from_iter(self.numbers);
        lists.sort_by_key(|(_, number)| *number);
        super::write(&Vec::from_iter(lists.into_iter().map(|(list, _)| list)), TABLE.to_vec())
    }
}

/// Appends a reference to an entry in the table of names.
pub(super) fn write_reference(number: i64, out: &mut Vec<u8>) -> Result<(), Error> {
    out.push(NAMED);
    encode::write_sint(out, number).map(drop).map_err(Error::new)
}
