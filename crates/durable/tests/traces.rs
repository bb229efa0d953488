//! Tests that a request in the example `one_trace` forms a single trace across the example's two processes.

use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

#[path = "../examples/one_trace.rs"]
#[expect(dead_code, reason = "its `main`")]
mod example;

/// The variable that makes this test program run the example. Its value, unless empty, is the address to pass to it.
const ADDRESS: &str = "ONE_TRACE_ADDRESS";

fn process(address: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "traces::one_request_is_one_trace_across_two_processes", "--nocapture"]);
    command
        .env(ADDRESS, address)
        .env_remove("OTEL_TRACES_SAMPLER")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());

    command
}

/// The one span in the exporter's output that has this name and contains `text`.
fn span<'a>(output: &'a str, name: &str, text: &str) -> &'a str {
    let spans: Vec<_> = output
        .split("Span #")
        .skip(1)
        .filter(|span| field(span, "Name") == name && span.contains(text))
        .collect();
    assert_eq!(spans.len(), 1, "{name} with {text} in {output}");

    spans[0]
}

/// Returns the value of one of the span's own fields. It takes the first match that is indented by one tab: the fields
/// of the span's scope are indented further, and the fields of its events come later.
fn field<'a>(span: &'a str, name: &str) -> &'a str {
    span.lines()
        .find_map(|line| line.strip_prefix('\t')?.strip_prefix(name)?.trim_start().strip_prefix(": "))
        .unwrap()
}

#[test]
fn one_request_is_one_trace_across_two_processes() {
    if let Ok(address) = std::env::var(ADDRESS) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        return runtime
            .block_on(example::run(Some(address).filter(|address| !address.is_empty())))
            .unwrap();
    }
    // The process ends when its standard input closes, so it also ends if this test panics.
    let mut back = process("").spawn().unwrap();
    let mut reader = BufReader::new(back.stdout.take().unwrap());
    let address = reader
        .by_ref()
        .lines()
        .find_map(|line| Some(line.unwrap().split_once("one_trace ")?.1.to_owned()));
    let front = process(&address.unwrap()).output().unwrap();
    drop(back.stdin.take());
    let mut behind = String::new();
    reader.read_to_string(&mut behind).unwrap();
    assert!(back.wait().unwrap().success() && front.status.success(), "{front:?} {behind}");

    let front = String::from_utf8(front.stdout).unwrap();
    let chain = [span(&front, "request", ""), span(&behind, "handle", "checkout"), span(&behind, "handle", "sales")];
    for pair in chain.windows(2) {
        assert_eq!(field(pair[1], "TraceId"), field(pair[0], "TraceId"), "{pair:#?}");
        assert_eq!(field(pair[1], "ParentSpanId"), field(pair[0], "SpanId"), "{pair:#?}");
    }
    for (key, value) in [("hub", "shop"), ("kind", "sales"), ("id", "tea"), ("node", "back")] {
        let has = |line: &str| line.contains(&format!(" {key}: ")) && line.contains(&format!("\"{value}\""));
        assert!(chain[2].lines().any(has), "{key} in {}", chain[2]);
    }
    assert!(chain[2].contains(": sold") && !behind.contains("sales.shard."), "{behind}");
}
