//! A Prometheus server, and the clusters that it scrapes.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fmt::Debug;
use std::fs::{self, File};
use std::process::{Child, Command};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::items;
use crate::doctor::findings;
use crate::on_call::own_host;
use crate::support::process::Node;
use crate::support::{http, when};

/// The timeout for waits. It is the longest `for` clause or range window of any alert rule, plus a margin.
const LIMIT: Duration = Duration::from_secs(8 * 60);

pub(super) struct Prometheus {
    process: Child,
    address: String,
    dir: TempDir,
    began: SystemTime,
    provoked: Mutex<BTreeSet<String>>,
}

/// Polls `look` slowly until it returns `Ok`, and returns the seconds that this took.
fn wait<T, E: Debug>(description: &str, mut look: impl FnMut() -> Result<T, E>) -> u64 {
    let began = Instant::now();
    while let Err(last) = look() {
        assert!(began.elapsed() < LIMIT, "{description}: not within {LIMIT:?}; last: {last:?}");
        thread::sleep(Duration::from_secs(3));
    }
    began.elapsed().as_secs()
}

impl Prometheus {
    pub(super) fn start(program: &OsStr, rules: &str, number: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let address = format!("{}:19090", own_host(number, 200));

        // Prometheus expects YAML, but JSON is valid YAML, so `json!` can build the configuration.
        let config = json!({
            "global": {"scrape_interval": "10s", "evaluation_interval": "10s"},
            "rule_files": [rules],
            "scrape_configs": [{
                "job_name": "all",
                "authorization": {"credentials": http::bearer().trim_start_matches("Bearer ")},
                "file_sd_configs": [{"files": ["*.json"], "refresh_interval": "5s"}],
            }],
        });
        fs::write(dir.path().join("prometheus.yml"), config.to_string()).unwrap();

        let mut command = Command::new(program);
        command.args(["--web.listen-address", &address]).current_dir(&dir);

        let process = command.stderr(File::create(dir.path().join("log")).unwrap()).spawn().unwrap();
        let mut this = Self { process, address, dir, began: SystemTime::now(), provoked: Mutex::default() };
        wait("Prometheus is ready", || {
            assert!(
                this.process.try_wait().unwrap().is_none(),
                "{:?}",
                fs::read_to_string(this.dir.path().join("log"))
            );

            let answer = http::raw("GET", &format!("http://{}/-/ready", this.address), &[], None);
            when(answer.0 == 200, answer)
        });

        this
    }

    pub(super) fn get(&self, path: &str, parameters: &[(&str, &str)]) -> Value {
        let pair = |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        let url =
            format!("http://{}/api/v1/{path}?{}", self.address, Vec::from_iter(parameters.iter().map(pair)).join("&"));
        let (status, mut answer) = http::raw("GET", &url, &[], None);
        assert_eq!(status, 200, "{parameters:?}: {answer}");
        answer["data"].take()
    }

    /// The series that `query` returns now.
    fn query(&self, query: &str) -> Vec<Value> {
        items(&self.get("query", &[("query", query)])["result"]).to_vec()
    }

    /// The series that `query` has returned since the start.
    pub(super) fn history(&self, query: &str) -> Vec<Value> {
        let [start, end] =
            [self.began, SystemTime::now()].map(|at| at.duration_since(UNIX_EPOCH).unwrap().as_secs().to_string());
        items(&self.get("query_range", &[("query", query), ("start", &start), ("end", &end), ("step", "10")])["result"])
            .to_vec()
    }

    /// The alerts that have fired during the fault meant to provoke them.
    pub(super) fn provoked(&self) -> BTreeSet<String> {
        self.provoked.lock().unwrap().clone()
    }

    pub(super) fn job(&self, name: &'static str, number: usize) -> Job<'_> {
        Job { prometheus: self, name, number, dir: tempfile::tempdir().unwrap() }
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// One cluster, which Prometheus scrapes as one job. Its nodes are numbered from 1, and keep their addresses when they
/// restart.
pub(super) struct Job<'a> {
    prometheus: &'a Prometheus,
    name: &'static str,
    number: usize,
    dir: TempDir,
}

impl Job<'_> {
    pub(super) fn listen(&self, node: usize) -> String {
        format!("{}:17401", own_host(self.number, node))
    }

    pub(super) fn admin(&self, node: usize) -> String {
        format!("{}:17501", own_host(self.number, node))
    }

    pub(super) fn path(&self, file: &str) -> String {
        self.dir.path().join(file).to_str().unwrap().to_owned()
    }

    /// Starts node number `node` of a cluster of `size` nodes, with a `--join` for each of the other nodes.
    pub(super) fn node(&self, node: usize, size: usize, args: &[&str]) -> Node {
        let joins = (1..=size)
            .filter(|other| *other != node)
            .map(|other| format!("--join={}", self.listen(other)));
        let joins = Vec::from_iter(joins);
        let listen = self.listen(node);
        let admin = self.admin(node);
        let own = ["--listen", &listen, "--admin", &admin]
            .into_iter()
            .chain(joins.iter().map(String::as_str));
        Node::start(&format!("n{node}"), &Vec::from_iter(own.chain(args.iter().copied())))
    }

    /// Makes Prometheus scrape the first `size` nodes of this cluster.
    pub(super) fn discover(&self, size: usize) {
        let targets =
            json!([{"targets": Vec::from_iter((1..=size).map(|node| self.admin(node))), "labels": {"job": self.name}}]);
        let file = self.prometheus.dir.path().join(self.name);
        fs::write(&file, targets.to_string()).unwrap();
        fs::rename(&file, file.with_extension("json")).unwrap();
    }

    /// Calls [`Job::discover`], waits until Prometheus has scraped these nodes, and asserts that no alert is firing.
    pub(super) fn scrape(&self, size: usize) {
        self.discover(size);
        wait(&format!("{}: all are scraped", self.name), || {
            let scraped = self
                .prometheus
                .query(&format!("process_hub_build_info{{job=\"{}\"}}", self.name));
            when(scraped.len() == size, scraped)
        });
        assert_eq!(self.firing(), BTreeSet::new(), "{}: before the fault", self.name);
    }

    fn alerts(&self, series: impl Fn(&Prometheus, &str) -> Vec<Value>) -> BTreeSet<String> {
        let series = series(self.prometheus, &format!("ALERTS{{job=\"{}\", alertstate=\"firing\"}}", self.name));
        series
            .iter()
            .map(|alert| alert["metric"]["alertname"].as_str().unwrap().to_owned())
            .collect()
    }

    fn firing(&self) -> BTreeSet<String> {
        self.alerts(Prometheus::query)
    }

    /// The alerts that have fired at any time.
    pub(super) fn fired(&self) -> BTreeSet<String> {
        self.alerts(Prometheus::history)
    }

    /// Waits until all these alerts fire at the same time. Pass the names without their `ProcessHub` prefix.
    pub(super) fn fires(&self, names: &[&str]) {
        let wanted: BTreeSet<String> = names.iter().map(|name| format!("ProcessHub{name}")).collect();
        let seconds = wait(&format!("{}: {names:?} fire", self.name), || {
            let firing = self.firing();
            when(wanted.is_subset(&firing), firing)
        });
        let alerts = self.prometheus.get("alerts", &[]);
        for alert in items(&alerts["alerts"])
            .iter()
            .filter(|alert| alert["labels"]["job"] == self.name)
        {
            let summary = alert["annotations"]["summary"].as_str().unwrap();
            // Two spaces in a row reveal that the summary uses a label that the rule has aggregated away, which expands
            // to nothing.
            assert!(!summary.contains("<error") && !format!(" {summary} ").contains("  "), "{alert}");

            if alert["labels"]["check"] == "store_down" && alert["state"] == "firing" {
                assert!(
                    alert["annotations"]["description"]
                        .to_string()
                        .contains("The cause: the store "),
                    "{alert}"
                );
            }
        }

        eprintln!("{}: {names:?} fired after {seconds} s", self.name);
        self.prometheus.provoked.lock().unwrap().extend(wanted);
    }

    /// Waits until no alert fires.
    pub(super) fn clears(&self) {
        let seconds = wait(&format!("{}: all alerts clear", self.name), || {
            let firing = self.firing();
            when(firing.is_empty(), firing)
        });
        eprintln!("{}: clear after {seconds} s; in all, these fired: {:?}", self.name, self.fired());
    }

    /// Asserts that `process-hub doctor` reports `check` when it is run against `node`.
    pub(super) fn doctor_finds(&self, node: usize, check: &str) {
        let (status, found) = findings(&["--admin", &self.admin(node)]);
        assert!(status == 1 && found.contains_key(check), "{}: {found:#?}", self.name);
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        self.discover(0);
    }
}
