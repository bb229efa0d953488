//! Generates the manual's tables of error codes, findings and metrics from the source, since no one node shows them all.
//!
//! Each meaning stands above its definition, in a comment of fixed form. Further lines begin with `//` and three spaces.
//!
//! ```text
//! // Error `still_here` (409): the node to forget is up
//! // Finding `cordoned`, `drained` (warning): while a node is cordoned or drained
//! // Manual: A metric's meaning, or an addition to its help text
//! // Section: The heading above the metrics that follow
//! ```

use std::collections::BTreeSet;
use std::fs;

use crate::{read, repository};

const MARK: &str =
    "<!-- The rows are generated from the code: UPDATE_GOLDEN=1 cargo test-all --test guide reference -->\n";
/// How far a name may stand below its comment, in bytes.
const NEARBY: usize = 800;

/// The text of each Rust file at or below `path`, without tests, and with each comment of fixed form on one line.
fn files(path: &str) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(repository().join(path)) {
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let names = names.filter(|name| !name.starts_with("tests") && (name.ends_with(".rs") || !name.contains('.')));
        return names.flat_map(|name| files(&format!("{path}/{name}"))).collect();
    }

    let text = read(path);
    let lines: Vec<_> = text.lines().take_while(|line| *line != "mod tests {").map(str::trim).collect();
    vec![lines.join("\n").replace("\n//   ", " ")]
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

/// Each string literal in snake case, after the last line of code before it.
fn literals(code: &str) -> impl Iterator<Item = (&str, &str)> {
    let names = code.split('"').zip(code.split('"').skip(1)).filter(|(_, text)| is_name(text));
    names.map(|(before, name)| (before.trim_end().lines().last().unwrap_or_default(), name))
}

/// The rest of the last comment in `code` that begins with `word`.
fn comment<'a>(code: &'a str, word: &str) -> Option<&'a str> {
    code.rsplit_once(&format!("// {word}: "))?.1.lines().next()
}

/// The names, the status or level, and the meaning in each comment that begins with `word`.
fn entries<'a>(code: &'a str, word: &str) -> BTreeSet<[&'a str; 3]> {
    let entry = |at: usize| {
        let (line, below) = code[at + "// ".len() + word.len() + 1..].split_once('\n').unwrap();
        let parts = line
            .split_once(" (")
            .and_then(|(names, rest)| Some((names, rest.split_once("): ")?)));
        let (names, (tag, meaning)) = parts.unwrap_or_else(|| panic!("malformed comment: {line}"));
        for name in names.split('`').filter(|name| is_name(name)) {
            let is_near = below.find(&format!("\"{name}\"")).is_some_and(|at| at < NEARBY);
            assert!(is_near, "the code below this comment lacks {name}: {line}");
        }

        [names, tag, meaning]
    };

    code.match_indices(&format!("// {word} `")).map(|(at, _)| entry(at)).collect()
}

/// Asserts that one of the `entries` explains each of the `used` names.
fn assert_explained<'a>(used: impl Iterator<Item = &'a str>, entries: &BTreeSet<[&'a str; 3]>) {
    let used: BTreeSet<_> = used.collect();
    assert!(used.len() > 60, "{used:?}");
    let explained = entries.iter().flat_map(|[names, ..]| names.split('`')).collect();
    assert_eq!(&used - &explained, BTreeSet::new(), "these need a comment: see {}", file!());
}

/// Compares or rewrites the rows after each mark of the page. Each row comes with the index of its table.
fn assert_current(path: &str, rows: impl Iterator<Item = (usize, [String; 3])>) {
    let old = read(path);
    let rows = BTreeSet::from_iter(rows);
    let mut parts = old.split(MARK);
    let mut page = parts.next().unwrap().to_owned();
    assert_eq!(rows.last().unwrap().0 + 1, parts.clone().count(), "{path} needs one mark for each table");

    for (table, part) in parts.enumerate() {
        let (header, rest) = part.split_once("---|\n").unwrap();
        page += &format!("{MARK}{header}---|\n");
        page.extend(
            rows.iter()
                .filter(|row| row.0 == table)
                .map(|(_, cells)| format!("| {} |\n", cells.join(" | "))),
        );
        page.extend(rest.split_inclusive('\n').skip_while(|line| line.starts_with('|')));
    }

    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(repository().join(path), page).unwrap();
    } else {
        assert!(page == old, "{path} is out of date. {MARK}");
    }
}

/// The codes of the reasons why a node is not ready, as a table's cell.
fn not_ready() -> String {
    let core = read("core/src/membership/peers/readiness.rs");
    let codes = literals(&core).filter(|(before, _)| before.ends_with("=>"));
    Vec::from_iter(codes.map(|(_, code)| format!("`{code}`"))).join(", ")
}

#[test]
fn the_error_codes_are_current() {
    let admin = files("crates/admin/src").join("\n");
    let not_ready = not_ready();
    let expand = |[names, status, meaning]: [_; 3]| {
        [if names == "`NotReady::code`" { not_ready.as_str() } else { names }, status, meaning]
    };
    let errors = entries(&admin, "Error").into_iter().map(expand).collect();

    let signs = ["StatusCode::", "ApiError::", "Rejection::", "Why::", "forbidden(", "too_large(", "refused(", "code:"];
    let used = literals(&admin).filter(|(before, _)| signs.iter().any(|sign| before.contains(sign)));
    assert_explained(used.map(|(_, code)| code), &errors);

    let table = |status: &str| match status {
        "409" => 1,
        "429" | "503" | "504" => 3,
        _ if status.starts_with('5') => 2,
        _ => 0,
    };

    let rows = errors
        .iter()
        .map(|&[names, status, meaning]| (table(status), [status, names, meaning].map(Into::into)));
    assert_current("docs/reference/errors.md", rows);
}

#[test]
fn the_findings_are_current() {
    let all = ["crates/admin/src", "cli/src", "crates/typed/src", "crates/durable/src", "transport-tcp/src"]
        .map(files)
        .concat();
    let code = all.join("\n");
    let not_ready = not_ready();
    let findings = entries(&code, "Finding");

    // In a file that reports findings, a literal names a check if it has an underscore or stands in a check's place.
    let reports = |file: &&String| {
        ["Symptom", ".symptom(", "ScopedFindings<"]
            .iter()
            .any(|sign| file.contains(sign))
    };
    let places = ["Error,", "Warning,", "Note,", "Note },", "level,", "Symptom::new(", "report(", "[("];
    let no_checks = ["_", "activity", "barrier_timeout", "kind", "kinds", "node", "snake_case", "startup_nodes"];
    let is_check = |(before, name): &(&str, &str)| {
        let is_compound =
            name.contains('_') && !name.starts_with("process_") && !not_ready.contains(&format!("`{name}`"));
        !no_checks.contains(name) && (is_compound || *before == "(" || places.iter().any(|it| before.ends_with(it)))
    };
    let used = all.iter().filter(reports).flat_map(|file| literals(file)).filter(is_check);
    assert_explained(used.map(|(_, name)| name), &findings);

    let of_nodes = ["crates/admin/src/findings/checks.rs", "crates/admin/src/findings/hub_checks.rs"]
        .map(files)
        .concat()
        .join("\n");
    let of_nodes = entries(&of_nodes, "Finding");
    let rows = findings
        .iter()
        .map(|entry| (usize::from(of_nodes.contains(entry)), entry.map(Into::into)));
    assert_current("docs/reference/findings.md", rows);
}

/// The row of a metric. `above` is the code before its definition, and `own` the part since the previous metric.
fn metric(name: &str, kind: &str, help: Option<&str>, above: &str, own: &str) -> (usize, [String; 3]) {
    let meaning = Vec::from_iter(help.into_iter().chain(comment(own, "Manual"))).join(". ");
    assert!(!meaning.is_empty(), "{name} needs a help text or a comment: see {}", file!());

    let table = match comment(above, "Section") {
        _ if name.starts_with("process_hub_durable_") => 1,
        Some("Hubs") => 0,
        Some("Links") => 2,
        Some("The node itself") | None => 3,
        Some(other) => panic!("the page has no section {other}"),
    };

    (table, [format!("`{name}`"), kind.to_owned(), meaning])
}

/// The metrics whose names are literals with this `prefix`. The help text is a later literal in the same parentheses.
fn named_metrics(code: &str, prefix: &str) -> Vec<(usize, [String; 3])> {
    let mut rows = Vec::new();
    let mut previous = 0;
    for (at, _) in code.match_indices(&format!("\"{prefix}")) {
        let pieces: Vec<_> = code[at + 1..].splitn(7, '"').collect();
        if is_name(pieces[0]) {
            let later = || {
                pieces[1..]
                    .as_chunks::<2>()
                    .0
                    .iter()
                    .take_while(|pair| !pair[0].contains(')'))
                    .map(|pair| pair[1])
            };

            // The kind is a later literal too, or else the name of the macro or list that holds the metric.
            let kinds = ["counter", "gauge", "histogram"];
            let nearest = kinds.into_iter().max_by_key(|kind| code[..at].rfind(kind));
            let kind = later().find(|text| kinds.contains(text)).or(nearest).unwrap();
            rows.push(metric(
                pieces[0],
                kind,
                later().find(|text| text.contains(' ')),
                &code[..at],
                &code[previous..at],
            ));
            previous = at;
        }
    }

    rows
}

#[test]
fn the_metrics_are_current() {
    let source = |path| files(path).join("\n");
    let measure = source("crates/typed/src/event_loop/reporting/measure.rs");
    let stats = source("crates/typed/src/observe/stats.rs");
    let mut rows = named_metrics(measure.split_once("fn describe()").unwrap().1, "process_");
    rows.extend(named_metrics(&source("crates/durable/src"), "process_hub_durable_"));
    rows.extend(named_metrics(&source("crates/admin/src/findings/metric.rs"), "process_"));
    rows.extend(named_metrics(&source("cli/src/metrics.rs"), "process_"));

    // The macro `counters!` makes a metric's name from the field, and its help text from the doc comment.
    let mut above = String::new();
    let mut own = String::new();
    for line in stats
        .split_once("\ncounters! {\n")
        .unwrap()
        .1
        .lines()
        .take_while(|line| *line != "}")
    {
        own += &format!("{line}\n");
        let Some(field) = line.strip_suffix(',').filter(|_| !line.starts_with("//")) else { continue };
        let (field, name) = field.split_once(" as ").unwrap_or((field, field));
        let own = std::mem::take(&mut own);
        above += &own;

        // The driver exports a few counters under other names.
        if !measure.contains(&format!("\"{field}\" =>")) {
            let help = Vec::from_iter(own.lines().filter_map(|line| line.strip_prefix("/// "))).join(" ");
            rows.push(metric(
                &format!("process_hub_{name}_total"),
                "counter",
                Some(help.trim_end_matches('.')),
                &above,
                &own,
            ));
        }
    }
    assert_current("docs/reference/metrics.md", rows.into_iter());
}
