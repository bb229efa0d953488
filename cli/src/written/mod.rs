//! Makes the values of a file mean what their author wrote. [`value`] has the rules for one value.

#[cfg(test)]
mod tests;
mod value;

use std::env;
use std::fmt::Display;
use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub(crate) use self::value::{LITERAL_PREFIX, Role};
use crate::input::LineIndex;

/// The most warnings about one file.
const MAX_WARNINGS: usize = 10;

/// The role of the value at these keys, where an array's keys are its positions. `None` leaves the value alone.
type Roles<'a> = &'a dyn Fn(&[&str]) -> Option<Role>;

/// Interprets the values of one file, and collects the warnings.
#[derive(Debug, Default)]
pub(crate) struct ValueResolver {
    warnings: Vec<String>,
}

fn variable(name: &str) -> Option<String> {
    // A service often has no variable HOME, and neither has Windows.
    let value = if name == "HOME" {
        env::home_dir().map(Into::into)
    } else {
        env::var_os(name)
    };
    value?.into_string().ok()
}

impl ValueResolver {
    /// The meaning of a value. An error begins with `place`.
    pub(crate) fn resolve(&mut self, place: impl Display, text: &str, role: Role) -> Result<String, String> {
        let mut meaning = value::resolve(text, role, &variable);
        let path = match role {
            Role::Path => Some(text),
            Role::Store => sqlite_file(text),
            _ => None,
        };

        // Earlier builds took every path as written, and a node must not lose the data that they left there.
        let is_same = meaning.as_ref().is_ok_and(|meaning| meaning.text == text);
        if !is_same && path.is_some_and(|path| Path::new(path).exists()) {
            self.warn(format_args!(
                "{place}: the path exists exactly as written, so it is not expanded: move its contents, or begin the \
                 value with `{LITERAL_PREFIX}`"
            ));
            meaning = value::resolve(&format!("{LITERAL_PREFIX}{text}"), role, &variable);
        }

        let meaning = meaning.map_err(|problem| format!("{place}: {problem}"))?;
        if meaning.has_suspect_placeholder {
            let escape = format!(", or begin it with `{LITERAL_PREFIX}` if it is meant as written");
            let escape = if role == Role::Secret { "" } else { escape.as_str() };
            self.warn(format_args!(
                "{place}: a part looks like a placeholder, but is not expanded here: write the value itself{escape}"
            ));
        }

        Ok(meaning.text)
    }

    /// Replaces each key and string of a parsed TOML `text` by its meaning. So a variable cannot change the file's
    /// structure, and comments are not read.
    pub(crate) fn resolve_document(
        &mut self,
        text: &str,
        table: &mut DeTable<'_>,
        roles: Roles<'_>,
    ) -> Result<(), String> {
        Walk { values: self, lines: LineIndex::of(text), roles }.table(&[], table)
    }

    /// Checks a path that starts at the working directory, whereas the author of `file` may have meant its directory.
    /// Fails if the path exists only there.
    pub(crate) fn check_relative_path(&mut self, place: impl Display, path: &str, file: &Path) -> Result<(), String> {
        if ["", "-"].contains(&path) || Path::new(path).has_root() || Path::new(path).exists() || !file.is_file() {
            return Ok(());
        }

        let beside = std::path::absolute(file)
            .ok()
            .and_then(|file| file.parent()?.canonicalize().ok());
        let here = env::current_dir().and_then(|dir| dir.canonicalize()).ok();
        let Some((beside, here)) = beside.zip(here).filter(|(beside, here)| beside != here) else { return Ok(()) };
        let problem = format!("{place}: a relative path starts at the working directory, {}", here.display());
        if beside.join(path).exists() {
            return Err(format!("{problem}, but `{path}` exists only beside this file: write the whole path"));
        }

        self.warn(format_args!("{problem}, and not beside this file: write the whole path to be sure"));
        Ok(())
    }

    pub(crate) fn warn(&mut self, warning: impl Display) {
        if self.warnings.len() < MAX_WARNINGS {
            self.warnings.push(warning.to_string());
        }
    }

    /// The warnings, each after the file's `name`.
    pub(crate) fn warnings(&self, name: impl Display) -> Vec<String> {
        self.warnings.iter().map(|warning| format!("{name}: {warning}")).collect()
    }

    /// Writes the warnings to a node's log.
    pub(crate) fn log(&self, name: impl Display) {
        for warning in &self.warnings(name) {
            tracing::warn!("{warning}");
        }
    }
}

struct Walk<'a, 'b> {
    values: &'a mut ValueResolver,
    lines: LineIndex,
    roles: Roles<'b>,
}

impl Walk<'_, '_> {
    fn table(&mut self, keys: &[&str], table: &mut DeTable<'_>) -> Result<(), String> {
        for (key, mut value) in std::mem::take(table) {
            let line = self.lines.line_number_at(key.span().start);
            let name = self
                .values
                .resolve(format_args!("line {line}: a key"), key.get_ref(), Role::Setting)?;
            self.value(keys, &name, &mut value)?;

            if table.insert(Spanned::new(key.span(), name.into()), value).is_some() {
                return Err(format!("line {line}: this key stands for the same name as another: remove one"));
            }
        }

        Ok(())
    }

    fn value(&mut self, outer: &[&str], key: &str, value: &mut Spanned<DeValue<'_>>) -> Result<(), String> {
        let mut keys = outer.to_vec();
        let line = self.lines.line_number_at(value.span().start);
        keys.push(key);

        match value.get_mut() {
            DeValue::Table(table) => self.table(&keys, table)?,
            DeValue::Array(items) => {
                for (at, item) in items.iter_mut().enumerate() {
                    self.value(&keys, &at.to_string(), item)?;
                }
            }
            DeValue::String(text) => {
                if let Some(role) = (self.roles)(&keys) {
                    let name = keys.iter().rfind(|key| key.parse::<usize>().is_err()).unwrap_or(&key);
                    let meaning = self.values.resolve(format_args!("line {line}: {name}"), text, role)?;
                    *text = meaning.into();
                }
            }
            _ => {}
        }

        Ok(())
    }
}

/// The file in the URL of an SQLite store.
pub(crate) fn sqlite_file(url: &str) -> Option<&str> {
    url.strip_prefix("sqlite://")
        .or_else(|| url.strip_prefix("sqlite:"))?
        .split('?')
        .next()
}
