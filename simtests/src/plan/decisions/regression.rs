//! The compact text of a run that is kept as a regression test. It is ordinary JSON for [`Decisions::from_json`].

use serde::Serialize;
use serde_json::Value;

use super::{Decisions, Setup};

/// JSON on one line. Nothing in a run can fail to serialise: all its maps have text keys.
fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// A JSON array with one item per line.
fn json_array(items: &[impl Serialize]) -> String {
    let items: Vec<_> = items.iter().map(|item| format!("\n    {}", json_line(item))).collect();
    if items.is_empty() {
        "[]".to_owned()
    } else {
        format!("[{}\n  ]", items.join(","))
    }
}

/// The setup without the fields that have their default value, with one field per line.
fn setup(setup: &Setup) -> String {
    let Ok(Value::Object(all)) = serde_json::to_value(setup) else { return json_line(setup) };
    let is_needed = |field: &String| {
        let mut rest = all.clone();
        rest.remove(field);
        serde_json::from_value::<Setup>(rest.into()).ok().as_ref() != Some(setup)
    };
    let needed = all.iter().filter(|(field, _)| is_needed(field));
    let fields: Vec<_> = needed.map(|(field, value)| format!("\n    \"{field}\": {value}")).collect();
    format!("{{{}\n  }}", fields.join(","))
}

impl Decisions {
    /// The run as a file for `simtests/tests/regressions`: JSON with one event per line, and [`Decisions::guards`]
    /// first.
    #[must_use]
    pub fn to_regression(&self) -> String {
        let mut fields = vec![("guards", json_line(&self.guards)), ("format", json_line(&self.format))];
        fields.extend(self.violates.as_ref().map(|oracle| ("violates", json_line(oracle))));
        fields.extend([
            ("setup", setup(&self.setup)),
            ("quirks", json_array(&self.quirks)),
            ("decisions", json_array(&self.decisions)),
        ]);

        let fields: Vec<_> = fields.iter().map(|(name, value)| format!("  \"{name}\": {value}")).collect();
        format!("{{\n{}\n}}\n", fields.join(",\n"))
    }
}
