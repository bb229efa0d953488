//! Compares the tables of error codes and of durable metrics with the source, since no one node shows them all.

use std::collections::BTreeSet;

use crate::{read, repository, sources};

fn source(dir: &str) -> String {
    let mut code = String::new();
    sources(&repository().join(dir), &mut code);
    code
}

/// Each string literal in snake case, after the last line of code before it.
fn literals(code: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = code.split('"').zip(code.split('"').skip(1));
    let names = pairs.filter(|(_, text)| !text.is_empty() && text.chars().all(|c| c.is_ascii_lowercase() || c == '_'));
    names.map(|(before, name)| (before.trim_end().lines().last().unwrap_or_default(), name))
}

#[test]
fn every_error_code_is_explained() {
    let (page, admin) = (read("docs/reference/errors.md"), source("admin/src"));
    let cells = page.lines().filter_map(|row| row.split(" | ").nth(1));
    let listed: BTreeSet<_> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    let precedes_code = |line: &str| {
        ["StatusCode::", "ApiError::", "Rejection::", "Why::", "forbidden("].iter().any(|it| line.contains(it))
    };
    let used: BTreeSet<_> =
        literals(&admin).filter(|(before, _)| precedes_code(before)).map(|(_, code)| code).collect();
    assert!(used.len() > 60, "{used:?}");
    assert_eq!(&used - &listed, BTreeSet::new(), "docs/reference/errors.md lacks these");
    // The reasons why a node is not ready come from the lower layers.
    let all = [admin, source("driver/src"), source("core/src")].concat();
    let known = literals(&all).map(|(_, name)| name).collect();
    assert_eq!(&listed - &known, BTreeSet::new(), "docs/reference/errors.md invents these");
}

#[test]
fn every_durable_metric_is_listed_with_its_kind() {
    let (page, code) = (read("docs/reference/metrics.md"), source("durable/src"));
    let is_durable = |(name, _): &(&str, &str)| name.starts_with("process_hub_durable_");
    let rows = page.lines().filter_map(|row| row.strip_prefix("| `")?.split_once("` | "));
    let listed: BTreeSet<_> = rows.filter(is_durable).map(|(name, rest)| (name, rest.split(' ').next())).collect();
    let macros = literals(&code).filter_map(|(before, name)| Some((name, before.strip_suffix("!(")?)));
    let used: BTreeSet<_> = macros.filter(is_durable).map(|(name, line)| (name, line.rsplit(' ').next())).collect();
    assert!(!used.is_empty());
    assert_eq!(listed, used, "docs/reference/metrics.md");
}
