//! Recognises a file that was given in place of another.

use process_hub_typed::__private::layer::foreign;

/// A type of text file that the program reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    Config,
    Gateway,
    Manifest,
    Backup,
    /// A secret, a URL or a flight record.
    Other,
}

impl Type {
    fn has_line(self, line: &str) -> bool {
        let has = |parts: &[&str]| parts.iter().any(|part| line.contains(part));
        let is_table = |names: &[&str]| names.iter().any(|name| line.starts_with(name));
        let is_json = line.starts_with(['{', '[', '"']);
        match self {
            Self::Config => is_table(&["[hub]", "[hubs.", "[membership]", "[programs."]),
            Self::Gateway => is_table(&["[[token]]"]),
            Self::Manifest => is_table(&["[[child]]"]) || is_json && has(&["\"kind\":"]) && !has(&["\"record\":"]),
            Self::Backup => is_json && has(&["\"durable_export\":", "\"record\":"]),
            Self::Other => false,
        }
    }
}

const DESCRIPTIONS: [(Type, &str); 4] = [
    (
        Type::Backup,
        "it is a backup or export of durable children, for `process-hub durable restore` or `import`",
    ),
    (Type::Manifest, "it is a manifest or export of children, for --children, `start --file` or `import`"),
    (Type::Gateway, "it is the file of a gateway, for --gateway"),
    (Type::Config, "it is the configuration of a node, for --config"),
];

/// Puts the real cause before a parser's `problem`, if the file has another type than `wanted`.
pub(crate) fn explain_parse_error(wanted: Type, text: &str, problem: String) -> String {
    match describe_mismatch(wanted, text.as_bytes()) {
        Some(words) => format!("the file has the wrong type: {words}\n{problem}"),
        None => problem,
    }
}

/// Describes a file that has another type than `wanted`. It is a guess, so use it only for a file that is refused anyway.
pub(crate) fn describe_mismatch(wanted: Type, bytes: &[u8]) -> Option<&'static str> {
    if let Some(words) = foreign(bytes) {
        return Some(words);
    }

    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(64 << 10)]);
    let lines: Vec<_> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();

    let is = |it: Type| lines.iter().any(|line| it.has_line(line));
    let first = *lines.first().filter(|_| !is(wanted))?;
    let key = first.trim_start_matches("- ").trim_start_matches("export ");
    let (key, rest) = key.split_at(key.find(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c)).unwrap_or(0));
    if let Some((_, words)) = DESCRIPTIONS.iter().find(|(it, _)| is(*it)) {
        Some(*words)
    } else if first.starts_with("-----BEGIN ") {
        Some("it is a certificate or key in PEM")
    } else if first.starts_with('{') && !first.starts_with("{{") && !first.starts_with("{%") {
        (!matches!(wanted, Type::Manifest | Type::Backup)).then_some("it looks like JSON")
    } else if first == "---" || !["", "sqlite"].contains(&key) && (rest == ":" || rest.starts_with(": ")) {
        Some("it looks like YAML")
    } else if rest.starts_with('=') && key != key.to_lowercase() && key == key.to_uppercase() {
        Some("it looks like a list of environment variables")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::Type::{Backup, Config, Gateway, Manifest, Other};
    use super::describe_mismatch;

    #[test]
    fn a_file_of_another_type_is_named() {
        for (wanted, text, words) in [
            (Config, "[[child]]\nid = 'a'", "a manifest"),
            (Config, "listen = 'a'\n[[token]]", "a gateway"),
            (Config, "# values\nname: n1", "YAML"),
            (Config, "{\"name\": \"n1\"}", "JSON"),
            (Config, "export NAME=n1", "environment variables"),
            (Config, "```toml\n[hub]\n```", "Markdown"),
            (Gateway, "name = 'n1'\n[hubs.orders]", "--config"),
            (Manifest, "{\"durable_export\":2}\n{\"kind\":\"a\",\"id\":\"b\",\"record\":\"\"}", "durable restore"),
            (Manifest, "- id: a", "YAML"),
            (Backup, "{\"id\":\"a\",\"kind\":\"echo\"}", "`start --file`"),
            (Other, "-----BEGIN PRIVATE KEY-----", "PEM"),
        ] {
            assert!(describe_mismatch(wanted, text.as_bytes()).is_some_and(|found| found.contains(words)), "{text}");
        }
    }

    #[test]
    fn a_mistake_in_the_right_type_is_no_other_type() {
        for (wanted, text) in [
            (Config, "name = n1"),
            (Config, "name: n1\n[hub]"),
            (Manifest, "{\"id\":\"a\"}"),
            (Backup, "{\"kind\":\"a\",\"id\":\"b\",\"record\":\"\"}"),
            (Other, "host=db"),
            (Other, ""),
        ] {
            assert_eq!(describe_mismatch(wanted, text.as_bytes()), None, "{text}");
        }
    }
}
