//! Manifests: files that list the children to start, for `node --children` and `start --file`.
//!
//! ```toml
//! [[child]]
//! id = "c1"
//! kind = "counter"
//! args = 0                      # what the kind takes
//! restart = "permanent"         # or "transient", "temporary"; default: the kind's
//! metadata = { tag = "x" }
//!
//! [[child]]
//! id = "worker-{n}"             # with a count: worker-1 ... worker-20
//! count = 20
//! kind = "echo"
//! requires = ["ssd"]            # labels that a node must have to run it
//! ```
//!
//! In a guided hub (where the caller chooses each child's nodes), and only there, each entry also has `nodes = ["n1"]`,
//! with one node for each copy. A JSON manifest has the same entries, as an array or one per line.

pub(crate) mod fit;
mod from_json;
mod from_toml;
mod values;

use std::collections::HashSet;
use std::path::Path;

use process_hub_core::id::{ChildId, Kind};
use process_hub_core::spec::Restart;
use process_hub_tcp::kinds::Counter;
use process_hub_typed::Child;
use serde_json::{Map, Value};

use crate::api::{Mapping, NewChild};
use crate::echo::Echo;
use crate::failure::{Failure, Outcome};
use crate::written::ValueResolver;
use crate::{input, output, programs, size};

/// The largest `count` of an entry. A higher one is assumed to be a typo.
const MAX_COUNT: usize = 1_000_000;

/// The most memory that expanding every entry's `count` may add, in bytes: enough for over four million plain children.
const MAX_EXPANSION_BYTES: usize = 2_000 << 20;

/// A parsed manifest.
#[derive(Debug, Default)]
pub(crate) struct Manifest {
    /// The children, in file order.
    pub(crate) children: Vec<NewChild>,
    /// The nodes assigned to each child. `None` if no entry names any.
    pub(crate) mapping: Option<Mapping>,
    /// The line number of each child's entry.
    entry_lines: Vec<usize>,
    /// The name of the source file, if any.
    name: Option<String>,
    /// The warnings about its values.
    value_warnings: ValueResolver,
}

/// A field of an entry, with its line number.
struct Located<T> {
    line: usize,
    value: T,
}

/// One manifest entry, independent of the file format.
struct Entry {
    id: Located<String>,
    kind: Located<String>,
    args: Value,
    args_hex: Option<String>,
    restart: Option<Restart>,
    metadata: Map<String, Value>,
    requires: Vec<String>,
    nodes: Vec<String>,
    count: Option<Located<usize>>,
}

/// Reads and checks a manifest; `-` is standard input. Nothing is started.
pub(crate) fn read(path: &Path) -> Outcome<Manifest> {
    read_with(path, parse, output::warn)
}

/// Like [`read`], but takes JSON as an export, and accepts an empty file, which is the export of an empty hub.
pub(crate) fn read_export(path: &Path) -> Outcome<Manifest> {
    read_with(path, parse_export, output::warn)
}

fn read_with(path: &Path, parse: fn(&str) -> Result<Manifest, String>, warn: fn(String)) -> Outcome<Manifest> {
    let name = input::display_name(path);
    let text = input::read(path).map_err(|problem| {
        Failure::usage(format!("cannot read the manifest {name}: {problem}"))
            .hint("name a file with [[child]] entries; examples/children.toml is one")
    })?;
    let manifest = parse(&text).map_err(|problem| unusable_manifest_error(&name, &problem))?;
    manifest.value_warnings.warnings(&name).into_iter().for_each(warn);
    Ok(Manifest { name: Some(name), ..manifest })
}

/// Like [`read`], but also checks each child's kind and arguments against this program's built-in kinds.
pub(crate) fn read_for_node(path: &Path) -> Outcome<Manifest> {
    let manifest = read_with(path, parse, |warning| tracing::warn!("{warning}"))?;
    for (child, line) in manifest.children.iter().zip(&manifest.entry_lines) {
        check(child).map_err(|problem| {
            unusable_manifest_error(
                &input::display_name(path),
                &format!("line {line}: child `{}`: {problem}", child.id),
            )
        })?;
    }

    Ok(manifest)
}

fn unusable_manifest_error(name: &str, problem: &str) -> Failure {
    Failure::usage(format!("the manifest {name} cannot be used: {problem}")).hint(
        "nothing was started; an entry has an id and a kind, as in {\"id\":\"c1\",\"kind\":\"counter\"}, or in TOML: \
               [[child]] id = \"c1\" kind = \"counter\", each on a line",
    )
}

fn check(child: &NewChild) -> Result<(), String> {
    fn check_args_for<C: Child>(args: &Value) -> Result<(), String> {
        let read = serde_json::from_value::<C::Args>(args.clone());
        read.map(drop)
            .map_err(|error| format!("kind `{}` does not take these args: {error}", C::KIND))
    }

    match child.kind.as_str() {
        Counter::KIND => check_args_for::<Counter>(&child.args),
        Echo::KIND => check_args_for::<Echo>(&child.args),
        programs::KIND => programs::check_args(&child.args),
        other => Err(format!("unknown kind `{other}`: use {}, {} or {}", Counter::KIND, Echo::KIND, programs::KIND)),
    }
}

impl Manifest {
    /// A manifest with a single child and no source file.
    pub(crate) fn from_child(child: NewChild, mapping: Option<Mapping>) -> Self {
        Self {
            children: vec![programs::require_program_label(child)],
            mapping,
            ..Self::default()
        }
    }

    /// If the failure refers to a child of this manifest, prefixes it with that child's file name and line.
    pub(crate) fn locate_failure(&self, failure: Failure) -> Failure {
        let found = failure
            .child
            .as_ref()
            .and_then(|id| self.children.iter().position(|child| child.id == *id));
        match (&self.name, found.and_then(|at| self.entry_lines.get(at))) {
            (Some(name), Some(line)) => failure.with_context(format_args!("{name}, line {line}")),
            _ => failure,
        }
    }
}

/// Parses a manifest in TOML or JSON.
pub(crate) fn parse(text: &str) -> Result<Manifest, String> {
    let mut entries = if is_json(text) {
        from_json::entries(text)?
    } else {
        from_toml::entries(text)?
    };
    let mut values = ValueResolver::default();
    entries.iter_mut().try_for_each(|entry| values::resolve(entry, &mut values))?;
    of_entries(entries, values)
}

/// An export has the ids and arguments of real children, so none of its values is interpreted.
fn parse_export(text: &str) -> Result<Manifest, String> {
    if !is_json(text) {
        return if text.trim().is_empty() {
            Ok(Manifest::default())
        } else {
            parse(text)
        };
    }

    let mut values = ValueResolver::default();
    if text.contains("${") {
        values.warn("`${…}` is imported as written: if the file is no export, use `process-hub start --file`");
    }

    of_entries(from_json::entries(text)?, values)
}

fn of_entries(entries: Vec<Entry>, mut values: ValueResolver) -> Result<Manifest, String> {
    if entries.is_empty() {
        return Err("it has no entries".to_owned());
    }

    check_counts(&entries)?;
    let mut children = Vec::new();
    let mut lines = Vec::new();
    let mut mapping = Mapping::new();
    let mut seen = HashSet::new();
    for entry in entries {
        let line = entry.id.line;
        if entry.metadata.get("tag").is_some_and(|tag| !tag.is_string()) {
            values.warn(format_args!("line {line}: the tag is not text, so --tag misses it: give one tag, in quotes"));
        }

        let nodes = entry.nodes.clone();
        for child in expand(entry)? {
            if !seen.insert(child.id.clone()) {
                return Err(format!("line {line}: the id `{}` appears twice: give each child its own", child.id));
            }

            if !nodes.is_empty() {
                mapping.insert(child.id.clone(), nodes.clone());
            }
            children.push(programs::require_program_label(child));
            lines.push(line);
        }
    }

    Ok(Manifest {
        children,
        mapping: (!mapping.is_empty()).then_some(mapping),
        entry_lines: lines,
        name: None,
        value_warnings: values,
    })
}

/// Validates the `count` field of every entry, before any entry is expanded into that many children.
fn check_counts(entries: &[Entry]) -> Result<(), String> {
    let mut children = 0_usize;
    let mut added = 0_usize;
    for entry in entries {
        let Some(Located { line, value: count }) = entry.count else { continue };
        let id = &entry.id.value;
        if !id.contains("{n}") {
            return Err(format!("line {line}: with a count, the id must hold {{n}}, such as \"{id}-{{n}}\""));
        }
        if count == 0 || count > MAX_COUNT {
            return Err(format!("line {line}: a count is 1 to {MAX_COUNT}, this one is {count}"));
        }

        children = children.saturating_add(count);
        added = added.saturating_add(estimated_bytes(entry).saturating_mul(count - 1));
        if added > MAX_EXPANSION_BYTES {
            return Err(format!(
                "line {line}: the counts up to here make {children} children, which take more than {} MiB: lower the \
                 counts, make args and metadata smaller, or split the file",
                MAX_EXPANSION_BYTES >> 20
            ));
        }
    }

    Ok(())
}

/// Estimates the memory of one of the entry's children, in bytes.
fn estimated_bytes(entry: &Entry) -> usize {
    let Entry { id, kind, args, args_hex, metadata, requires, nodes, .. } = entry;
    let json = serde_json::to_string(&(&kind.value, args, args_hex, metadata)).unwrap_or_default();
    // Count the id three times: it is also kept to find duplicates, and in the mapping.
    let texts = [&id.value; 3].into_iter().chain(requires).chain(nodes);
    size::in_memory(&json) + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>() + size_of::<NewChild>()
}

/// Detects JSON. TOML never starts with `{`, and a leading `[` in TOML is never followed by `{` or `]`.
fn is_json(text: &str) -> bool {
    let text = from_json::skip_comments(text);
    let in_array = text.strip_prefix('[').map(from_json::skip_comments);
    text.starts_with('{') || in_array.is_some_and(|text| text.starts_with(['{', ']']))
}

fn expand(entry: Entry) -> Result<Vec<NewChild>, String> {
    let id_at = entry.id.line;
    let kind_at = entry.kind.line;
    Kind::new(&entry.kind.value).map_err(|error| format!("line {kind_at}: {error}"))?;

    let id = |n: usize| {
        entry
            .count
            .as_ref()
            .map_or_else(|| entry.id.value.clone(), |_| entry.id.value.replace("{n}", &n.to_string()))
    };

    (1..=entry.count.as_ref().map_or(1, |count| count.value))
        .map(id)
        .map(|id| {
            ChildId::new(&id).map_err(|error| format!("line {id_at}: {error}"))?;
            Ok(NewChild {
                id,
                kind: entry.kind.value.clone(),
                args: entry.args.clone(),
                args_hex: entry.args_hex.clone(),
                restart: entry.restart,
                metadata: entry.metadata.clone(),
                requires: entry.requires.clone(),
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Manifest, Mapping, check, parse};

    #[test]
    fn the_full_form_is_read() {
        let Manifest { children, mapping, .. } = parse(
            "[[child]]\nid = \"c1\"\nkind = \"counter\"\nargs = 0\nrestart = \"transient\"\nmetadata = { tag = \"x\", n = 3 }\n\
             requires = [\"ssd\"]\nnodes = [\"n1\", \"n2\"]\n",
        )
        .unwrap();
        assert_eq!(mapping.unwrap(), Mapping::from([("c1".to_owned(), vec!["n1".to_owned(), "n2".to_owned()])]));
        assert_eq!(
            serde_json::to_value(&children).unwrap(),
            serde_json::json!([
                {"id": "c1", "kind": "counter", "args": 0, "restart": "transient",
                 "metadata": {"tag": "x", "n": 3}, "requires": ["ssd"]}
            ])
        );
    }

    #[test]
    fn a_tag_that_is_not_text_gets_a_warning() {
        for (tag, warnings) in [("7", 1), ("['a', 'b']", 1), ("'7'", 0)] {
            let manifest = parse(&format!("[[child]]\nid = 'a'\nkind = 'echo'\nmetadata.tag = {tag}\n")).unwrap();
            assert_eq!(manifest.value_warnings.warnings("").len(), warnings, "{tag}");
        }
    }

    #[test]
    fn count_expands_to_numbered_children() {
        let Manifest { children, mapping, .. } =
            parse("[[child]]\nid = \"w-{n}\"\ncount = 3\nkind = \"echo\"\n").unwrap();
        let ids: Vec<_> = children.iter().map(|child| child.id.as_str()).collect();
        assert_eq!((ids, mapping), (vec!["w-1", "w-2", "w-3"], None));
    }

    #[test]
    fn toml_manifest_errors_name_their_line() {
        for (text, words) in [
            ("", "it has no entries"),
            ("[[child]]\nid = \"a\"\n", "missing field `kind`"),
            (
                "[[child]]\nid = \"a\"\nkind = \"echo\"\n\n[[child]]\nid = \"a\"\nkind = \"echo\"\n",
                "line 6: the id `a`",
            ),
            ("[[child]]\nid = \"a\"\nkind = \"echo\"\nargz = 1\n", "unknown field `argz`"),
            ("[[child]]\nid = \"\"\nkind = \"echo\"\n", "line 2: a child id must not be empty"),
            ("[[child]]\nid = \"a\"\nkind = \"\"\n", "line 3: a kind must not be empty"),
            ("[[child]]\nid = \"a\"\ncount = 2\nkind = \"echo\"\n", "line 3: with a count, the id must hold {n}"),
            ("[[child]]\nid = \"a{n}\"\ncount = 0\nkind = \"echo\"\n", "line 3: a count is 1 to"),
            ("[[child]]\nid = \"a\"\nkind = \"echo\"\nargs = 2020-01-01\n", "put it in quotes"),
            ("[[child]]\nid = \"a\"\nkind = \"echo\"\nrestart = \"never\"\n", "unknown variant `never`"),
            ("[[child]\n", "line 1"),
            ("[[child]]\nid = 'a{n}'\nkind = 'echo'\ncount = ${N}\n", "line 4"),
        ] {
            let problem = parse(text).unwrap_err();
            assert!(problem.contains(words), "{text:?} said {problem:?}, which lacks {words:?}");
        }

        let long = format!("[[child]]\nid = \"{}\"\nkind = \"echo\"\n", "x".repeat(257));
        assert!(parse(&long).unwrap_err().contains("at most 256 bytes"));
    }

    #[test]
    fn limits_count_the_whole_file_before_it_is_expanded() {
        let entry =
            |id: &str, more: &str| format!("{{\"id\":\"{id}-{{n}}\",\"kind\":\"echo\",\"count\":1000000{more}}}\n");
        let many: String = (0..30).map(|n| entry(&n.to_string(), "")).collect();
        let large = "x".repeat(8_000);
        for (text, words) in [
            (many, "line 5: the counts up to here make 5000000 children"),
            (entry("a", &format!(",\"metadata\":{{\"a\":\"{large}\"}}")), "line 1: the counts"),
            (entry("a", &format!(",\"nodes\":[\"{large}\"]")), "line 1: the counts"),
            (entry(&large, ""), "line 1: the counts"),
            (
                entry("a", &format!(",\"args\":[{}0]", "{\"\":0},".repeat(200_000))),
                "line 1: this entry is far larger",
            ),
        ] {
            let problem = parse(&text).unwrap_err();
            assert!(problem.starts_with(words), "{problem}");
        }

        let usual = entry("a", r#","args":7,"metadata":{"tag":"blue"},"nodes":["n1","n2"]"#);
        assert_eq!(super::check_counts(&super::from_json::entries(&usual).unwrap()), Ok(()));
    }

    #[test]
    fn arguments_and_exports_are_kept_as_written() {
        let text = r#"{"id":"literal:$SYS-{n}","count":1,"kind":"k","args":["${A}","{n}"],"metadata":{"a":"$5"}}"#;
        let Manifest { children, value_warnings: values, .. } = parse(text).unwrap();
        assert_eq!((children[0].id.as_str(), &children[0].args), ("$SYS-1", &serde_json::json!(["${A}", "{n}"])));
        assert_eq!(values.warnings("").len(), 2);
        let export = super::parse_export(r#"{"id":"literal:${HOME} ","kind":"k"}"#).unwrap();
        assert_eq!((export.children[0].id.as_str(), export.value_warnings.warnings("").len()), ("literal:${HOME} ", 1));
    }

    #[test]
    fn json_has_the_same_entries() {
        let toml = "[[child]]\nid = \"c1\"\nkind = \"counter\"\nargs = 0.1\nmetadata = { n = 3 }\nnodes = [\"n1\"]\n\
                    [[child]]\nid = \"w{n}\"\ncount = 2\nkind = \"echo\"\nrequires = [\"ssd\"]\n";
        let first = r#"{"id": "c1", "kind": "counter", "args": 0.1, "metadata": {"n": 3}, "nodes": ["n1"]}"#;
        let second = r#"{"id": "w{n}", "count": 2, "kind": "echo", "requires": ["ssd"]}"#;
        let shown = |text: &str| {
            let Manifest { children, mapping, .. } = parse(text).unwrap();
            (serde_json::to_value(children).unwrap(), mapping)
        };
        for json in [format!("{first}\r\n{second}\r\n"), format!("[\n{first},\n{second}]"), format!("{first}{second}")]
        {
            assert_eq!(shown(&json), shown(toml), "{json}");
        }
    }

    #[test]
    fn json_manifest_errors_name_their_line() {
        let good = r#"{"id": "a", "kind": "echo"}"#;
        for (text, words) in [
            ("[]".to_owned(), "it has no entries"),
            (format!("{good}\n{{\"id\": \"b\"}}\n"), "line 2: missing field `kind`"),
            (format!("[{good},\n {{\n\"id\": 7,\n\"kind\": \"echo\"}}]"), "line 3: invalid type: integer `7`"),
            (format!("{good}\n\n{good}"), "line 3: the id `a` appears twice"),
            (format!("// the children\n[{good}]"), "line 1: JSON has no comments"),
            (format!("/* the\nchildren */\n# all\n{good}"), "line 1: JSON has no comments"),
            (format!("[\n  // the first\n{good}]"), "line 2: JSON has no comments"),
            (format!("[{good},]"), "line 1 column"),
            (format!("{good}\n{{\"id\":\u{a0}\"b\"}}"), "line 2 column 7"),
            (
                format!("{good}\n{{\"id\": \"b\", \"kind\": \"echo\", \"args\": 123456789012345678901}}"),
                "line 2: the number",
            ),
        ] {
            let problem = parse(&text).unwrap_err();
            assert!(problem.contains(words), "{text:?} said {problem:?}, which lacks {words:?}");
        }
    }

    #[test]
    fn long_manifests_keep_their_line_numbers() {
        let text: String = (0..50_000)
            .map(|n| format!("[[child]]\nid = \"c{n}\"\nkind = \"echo\"\n"))
            .collect();
        let manifest = parse(&text).unwrap();
        assert_eq!((manifest.children.len(), manifest.entry_lines.last()), (50_000, Some(&149_999)));
    }

    #[test]
    fn manifest_kinds_and_args_are_checked() {
        for (text, words) in [
            ("kind = \"counter.\"", "unknown kind `counter.`: use counter, echo or program"),
            ("kind = \"counter\"\nargs = \"ten\"", "kind `counter` does not take these args"),
            ("kind = \"echo\"\nargs = 1", "kind `echo` does not take these args"),
            ("kind = \"counter\"\nargs = -3", ""),
            ("kind = \"counter\"", ""),
            ("kind = \"echo\"", ""),
        ] {
            let manifest = parse(&format!("[[child]]\nid = \"a\"\n{text}\n")).unwrap();
            let error_text = check(&manifest.children[0]).err().unwrap_or_default();
            assert!(
                error_text.starts_with(words) && error_text.is_empty() == words.is_empty(),
                "{text} said {error_text}"
            );
        }
    }
}
