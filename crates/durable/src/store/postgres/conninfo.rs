//! The syntax of libpq's connection strings and of its password file. No error quotes a value.

use std::collections::BTreeMap;

use crate::store::StoreError;
use crate::store::url::{bad_url, decoded};

/// The options of a connection string, by their names.
pub(super) type Options = BTreeMap<String, String>;

/// Parses a URL, or a list of `key=value` pairs.
pub(super) fn parse(text: &str) -> Result<Options, StoreError> {
    match ["postgres://", "postgresql://"]
        .iter()
        .find_map(|scheme| text.strip_prefix(scheme))
    {
        Some(rest) => url(rest),
        None => pairs(text),
    }
}

fn url(text: &str) -> Result<Options, StoreError> {
    let (login, rest) = text
        .split_once('@')
        .filter(|(login, _)| !login.contains('/'))
        .unwrap_or(("", text));
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));

    // The rest of such a password would become a part of the host or the database, and be logged.
    if place.contains('@') {
        return Err(bad_url("write `@` and `/` in the password as `%40` and `%2F`"));
    }

    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (hosts, database) = place.split_once('/').unwrap_or((place, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = hosts.split(',').map(host_and_port).collect::<Result<_, _>>()?;
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let parts = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", database)];
    let given = parts.into_iter().filter(|(_, value)| !value.is_empty());
    let mut options: Options = given.map(|(name, value)| (name.to_owned(), decoded(value))).collect();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        match pair.split_once('=').ok_or_else(|| bad_url("an option lacks its `=`"))? {
            ("ssl", "true") => options.insert("sslmode".to_owned(), "require".to_owned()),
            (name, value) => options.insert(decoded(name), decoded(value)),
        };
    }

    Ok(options)
}

fn host_and_port(text: &str) -> Result<(&str, &str), StoreError> {
    let Some(text) = text.strip_prefix('[') else { return Ok(text.split_once(':').unwrap_or((text, ""))) };
    let parts = text.split_once("]:").or_else(|| Some((text.strip_suffix(']')?, "")));
    parts.ok_or_else(|| bad_url("write an IPv6 address as `[ADDRESS]:PORT`"))
}

fn pairs(mut text: &str) -> Result<Options, StoreError> {
    let mut options = Options::new();
    while !text.trim().is_empty() {
        let pair = text.split_once('=').filter(|(name, _)| !name.trim().contains([' ', '\t', ':']));
        let (name, rest) = pair.ok_or_else(|| {
            bad_url("write `postgres://USER:PASSWORD@HOST/DATABASE`, or `key=value` pairs with quotes around spaces")
        })?;
        let (value, rest) = match rest.trim_start().strip_prefix('\'') {
            Some(quoted) => match field(quoted, |char| char == '\'') {
                (value, Some(rest)) => (value, Some(rest)),
                (_, None) => return Err(bad_url("a quote is not closed")),
            },
            None => field(rest.trim_start(), |char| char.is_ascii_whitespace()),
        };

        options.insert(name.trim().to_owned(), value);
        text = rest.unwrap_or_default();
    }

    Ok(options)
}

/// Reads up to the first character that `is_end` and follows no backslash. Also returns the text after that character.
fn field(text: &str, is_end: impl Fn(char) -> bool) -> (String, Option<&str>) {
    let mut value = String::new();
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' => value.extend(chars.next()),
            char if is_end(char) => return (value, Some(chars.as_str())),
            char => value.push(char),
        }
    }

    (value, None)
}

/// The password of the first line of a password file that matches a host, port, database and user.
pub(super) fn password(file: &str, wanted: [&str; 4]) -> Option<String> {
    file.lines().filter(|line| !line.starts_with('#')).find_map(|mut line| {
        for wanted in wanted {
            let (value, rest) = field(line, |char| char == ':');
            line = rest.filter(|_| line.starts_with("*:") || value == wanted)?;
        }
        Some(field(line, |char| char == ':').0)
    })
}
