//! Real files, and real sockets on loopback.

use std::time::{Duration, Instant};

use process_hub_core::NotReady;
use process_hub_embed::{Dir, EmbedError, Embedded, Files, Tcp};

use crate::fuzz::setup;
use crate::node::Counters;

/// Repeats `attempt` until it has a result. The limit only keeps a broken test from hanging.
pub(crate) fn until<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Some(result) => return result,
            None => assert!(began.elapsed() < Duration::from_secs(120), "the test is stuck"),
        }
        std::thread::yield_now();
    }
}

#[test]
fn directory_is_locked_and_reports_each_write() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("new/data");
    let mut dir = Dir::open(&path).unwrap();
    assert!(Dir::open(&path).unwrap_err().to_string().contains("another node uses it"));
    assert_eq!(dir.read("file").unwrap(), None);
    dir.replace("file", "old".into());
    until(|| dir.outcome("file")).unwrap();

    std::fs::create_dir(path.join("file.new")).unwrap();
    dir.replace("file", "new".into());
    until(|| dir.outcome("file")).unwrap_err();
    drop(dir);
    assert_eq!(Dir::open(&path).unwrap().read("file").unwrap().unwrap(), b"old");
}

/// How far a node's clock advances with each pump. Threads and sockets take real time, so a larger step could time out
/// every dial.
const STEP: Duration = Duration::from_millis(2);

struct Process(Embedded<u8>, Tcp);

impl Process {
    fn new(name: &str, boot: u8, join: &[&str]) -> Self {
        // This takes the address that a dial of `localhost` tries first. Windows needs two seconds to refuse another.
        let tcp = Tcp::bind("localhost:0").unwrap();
        let mut setup = setup("hub", boot);
        setup.node.name = name.parse().unwrap();
        setup.node.advertise = tcp.local_addr().unwrap().to_string().into();
        setup.node.join = join.iter().map(|addr| (*addr).into()).collect();
        setup.hub.partition = Default::default();
        setup.hub.first_start = join.is_empty();
        Self(Embedded::without_disk(setup).unwrap(), tcp)
    }

    fn pump(&mut self) -> Result<(), EmbedError> {
        self.0
            .pump(self.0.now() + STEP, &mut self.1, &mut Counters::default())
            .map(drop)
    }
}

#[test]
fn node_joins_by_host_name_and_a_duplicate_name_is_reported() {
    let mut first = Process::new("a", 1, &[]);
    let seed = format!("localhost:{}", first.1.local_addr().unwrap().port());
    let mut second = Process::new("b", 2, &[&seed]);
    until(|| {
        first.pump().and(second.pump()).unwrap();
        second.0.hub().filter(|hub| hub.view().len() == 2).map(drop)
    });

    let mut impostor = Process::new("b", 3, &[&seed]);
    let error = until(|| first.pump().and(second.pump()).map(|()| impostor.pump().err()).unwrap());
    assert!(matches!(error, EmbedError::NameTaken { .. }), "{error}");
}

#[test]
fn node_founds_no_cluster_while_its_seed_does_not_resolve() {
    // An address without a port fails before any name server is asked.
    let mut alone = Process::new("a", 1, &["no-port"]);
    until(|| {
        alone
            .pump()
            .ok()
            .filter(|()| alone.0.readiness() == Err(NotReady::LookUpFailed))
    });

    for _ in 0..20_000 / STEP.as_millis() {
        alone.pump().unwrap();
    }
    assert_eq!(alone.0.readiness(), Err(NotReady::LookUpFailed));
}
