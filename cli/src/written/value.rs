//! The meaning of one value in a file. `${NAME}` is a variable, and `~` the home directory. `literal:` before a
//! value turns both off.
//!
//! No error quotes a value, which may be a secret. The contents of a variable are not searched for placeholders.

use std::ops::Range;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

pub(crate) const LITERAL_PREFIX: &str = "literal:";

/// The use of a value, which decides how much of it is interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A name, an address or an option.
    Setting,
    /// A setting that is the beginning of names, and no pattern.
    Prefix,
    /// A setting that may begin with `~`.
    Path,
    /// A store's URL: a path for SQLite, and otherwise a setting with a secret in it.
    Store,
    /// It may contain any character, so only a `${NAME}` that is the whole value is expanded, or needs `literal:`.
    Secret,
    /// Text for a program or a child, which may have placeholders of its own. It is never changed or refused.
    Data,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ResolvedValue {
    pub(crate) text: String,
    /// Whether a `${NAME}` was kept as written.
    pub(crate) has_suspect_placeholder: bool,
}

/// Looks up an environment variable.
pub(crate) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Interprets a value. An error has the problem and its remedy.
pub(crate) fn resolve(text: &str, role: Role, variables: Variables<'_>) -> Result<ResolvedValue, String> {
    let mut reader = Reader { variables, has_suspect_placeholder: false };
    let text = match (text.strip_prefix(LITERAL_PREFIX), role) {
        // The path goes on to the command line, which expands `~` too.
        (Some(text), Role::Path) if text.starts_with('~') => format!("./{text}"),
        (Some(rest), Role::Secret) if !matches!(split_variable_reference(rest), Some((_, ""))) => text.to_owned(),
        (Some(text), _) => text.to_owned(),
        (None, Role::Prefix) if text.ends_with('*') => return Err(refusal("a prefix is no pattern: remove the `*`")),
        (None, Role::Setting | Role::Prefix) => reader.setting(text)?,
        (None, Role::Path) => reader.path(text)?,
        (None, Role::Store) => reader.store(text.trim())?,
        (None, Role::Secret) => reader.secret(text)?,
        (None, Role::Data) => {
            reader.has_suspect_placeholder = has_variable(text);
            text.to_owned()
        }
    };

    Ok(ResolvedValue { text, has_suspect_placeholder: reader.has_suspect_placeholder })
}

fn refusal(problem: &str) -> String {
    format!("{problem}, or begin the value with `{LITERAL_PREFIX}` to use it as written")
}

struct Reader<'a> {
    variables: Variables<'a>,
    has_suspect_placeholder: bool,
}

impl Reader<'_> {
    fn variable(&self, name: &str) -> Result<String, String> {
        // A variable that was filled from a file often ends with a line end.
        let value = (self.variables)(name).map(|value| value.trim_end_matches(['\r', '\n']).to_owned());
        let unset = || refusal(&format!("the variable {name} is unset or empty: export it"));
        value.filter(|value| !value.is_empty()).ok_or_else(unset)
    }

    fn expand(&self, text: &str) -> Result<String, String> {
        let mut expanded = String::new();
        let mut copied = 0;
        for rest in placeholder_candidates(text) {
            let Some((name, after)) = split_variable_reference(rest) else {
                return Err(refusal("only `${NAME}` is expanded, and no other placeholder: write the value itself"));
            };

            expanded.push_str(&text[copied..text.len() - rest.len()]);
            expanded.push_str(&self.variable(name)?);
            copied = text.len() - after.len();
        }

        expanded.push_str(&text[copied..]);
        Ok(expanded)
    }

    fn setting(&self, text: &str) -> Result<String, String> {
        let text = self.expand(text)?;
        if text.contains(char::is_control) {
            Err(refusal("it has a control character, such as a tab: remove it, put a Windows path in single quotes"))
        } else if text.trim() != text || text.contains(['\u{200b}', '\u{feff}']) {
            Err(refusal("it has a space at one end, or an invisible character: remove it"))
        } else {
            Ok(text)
        }
    }

    fn path(&self, text: &str) -> Result<String, String> {
        let path = self.setting(text)?;
        match path.strip_prefix('~') {
            None => Ok(path),
            Some(rest) if rest.is_empty() || rest.starts_with(['/', '\\']) => {
                let rest = if rest.is_empty() { "/" } else { rest };
                Ok(format!("{}{rest}", self.variable("HOME")?.trim_end_matches('/')))
            }
            Some(_) => Err(refusal("`~USER` is not expanded: write the whole path")),
        }
    }

    fn secret(&mut self, text: &str) -> Result<String, String> {
        if let Some((name, "")) = split_variable_reference(text) {
            return self.variable(name);
        }
        self.has_suspect_placeholder |= has_variable(text);
        Ok(text.to_owned())
    }

    fn store(&mut self, text: &str) -> Result<String, String> {
        if let Some(scheme) = ["sqlite://", "sqlite:"].into_iter().find(|scheme| text.starts_with(scheme)) {
            return Ok(format!("{scheme}{}", self.path(&text[scheme.len()..])?));
        }

        let is_url = text.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('='));
        let Some(at) = locate_password(text, is_url) else { return self.expand(text) };
        let mut secret = self.secret(&text[at.clone()])?;
        if secret != text[at.clone()] {
            secret = quote_password(&secret, is_url);
        }

        Ok([self.expand(&text[..at.start])?, secret, self.expand(&text[at.end..])?].concat())
    }
}

fn has_variable(text: &str) -> bool {
    placeholder_candidates(text).any(|rest| split_variable_reference(rest).is_some())
}

/// The ends of `text` that begin with `${`.
fn placeholder_candidates(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("${").map(move |(at, _)| &text[at..])
}

/// The name of a variable with which `text` begins. It may be empty.
fn leading_variable_name(text: &str) -> &str {
    let len = text
        .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .unwrap_or(text.len());
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        ""
    } else {
        &text[..len]
    }
}

/// The name in the `${NAME}` with which `text` begins, and the text after it.
fn split_variable_reference(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix("${")?;
    let name = leading_variable_name(inner);
    let after = inner[name.len()..].strip_prefix('}')?;
    (!name.is_empty()).then_some((name, after))
}

/// The place of the password in a URL, or in the pairs of a connection string.
fn locate_password(text: &str, is_url: bool) -> Option<Range<usize>> {
    if is_url
        && let Some((scheme, rest)) = text.split_once("://")
        && let Some((login, _)) = rest.split_once('@').filter(|(login, _)| !login.contains('/'))
        && let Some((user, _)) = login.split_once(':')
    {
        let start = scheme.len() + "://".len();
        return Some(start + user.len() + 1..start + login.len());
    }

    let mut keys = text.match_indices("password");
    let rest = keys
        .find_map(|(at, key)| text[at + key.len()..].trim_start().strip_prefix('='))?
        .trim_start();
    let (rest, ends) = match rest.strip_prefix('\'') {
        _ if is_url => (rest, "&"),
        Some(rest) => (rest, "'"),
        None => (rest, " \t\r\n"),
    };

    let mut is_escaped = false;
    let len = rest.find(|c: char| {
        let is_end = !is_escaped && ends.contains(c);
        is_escaped = !is_escaped && c == '\\';
        is_end
    });
    let start = text.len() - rest.len();
    Some(start..start + len.unwrap_or(rest.len()))
}

/// Writes a password so that none of its characters ends it.
fn quote_password(password: &str, is_url: bool) -> String {
    if is_url {
        utf8_percent_encode(password, NON_ALPHANUMERIC).to_string()
    } else {
        password.chars().flat_map(|c| ['\\', c]).collect()
    }
}
