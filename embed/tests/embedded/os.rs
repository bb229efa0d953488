//! Real files, and real sockets on loopback.

use std::time::{Duration, Instant};

use process_hub_core::links::LinkId;
use process_hub_core::status::NotReady;
use process_hub_embed::conformance::check_sockets;
use process_hub_embed::{BoxError, Dir, EmbedError, Embedded, Files, SocketEvent, Sockets, Tcp};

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

pub(crate) fn bind() -> Result<(Tcp, String), BoxError> {
    let tcp = Tcp::bind("127.0.0.1:0")?;
    let addr = tcp.local_addr()?.to_string();
    Ok((tcp, addr))
}

#[test]
fn tcp_does_the_duties_of_sockets() {
    check_sockets(|_| bind()).unwrap();
}

/// Each wait is far longer than the test may take, so a lost wake-up fails the test.
#[test]
fn sleeper_wakes_for_a_look_up_a_connection_and_each_byte() {
    let (mut tcp, addr) = bind().unwrap();
    let name = addr.replace("127.0.0.1", "localhost");
    let data = vec![7; 3 << 20];
    let (mut sent, mut received) = (0, 0);
    tcp.connect(LinkId(1), &name);

    until(|| {
        tcp.wait(Some(Duration::from_secs(130))).unwrap();
        tcp.accept(&mut || Some(LinkId(2)));
        tcp.poll(&mut |event| {
            if let SocketEvent::Received(_, bytes) = event {
                received += bytes.len();
            }
        });
        while let len @ 1.. = tcp.write(LinkId(1), &data[sent..]) {
            sent += len;
        }
        (received == data.len()).then_some(())
    });
}

/// The lines that `run` logs on this thread.
pub(crate) fn log_of(run: impl FnOnce()) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).finish();
    tracing::subscriber::with_default(subscriber, run);
    std::fs::read_to_string(file.path()).unwrap()
}

/// The limit concerns a whole process, so the test runs again in a process of its own.
#[cfg(target_os = "linux")]
#[test]
fn lack_of_descriptors_is_logged_and_ends() {
    if std::env::var_os("FEW_DESCRIPTORS").is_none() {
        let mut again = std::process::Command::new("sh");
        again.args(["-c", r#"ulimit -n 64 && exec "$0" lack_of_descriptors"#]);
        let output = again
            .arg(std::env::current_exe().unwrap())
            .env("FEW_DESCRIPTORS", "1")
            .output()
            .unwrap();
        return assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }

    let (_seed, addr) = bind().unwrap();
    let mut node = Process::new("a", 1, &[&addr]);
    let _caller = std::net::TcpStream::connect(node.1.local_addr().unwrap()).unwrap();
    let log = log_of(|| {
        let _all = Vec::from_iter(std::iter::from_fn(|| std::fs::File::open("/dev/null").ok()));
        for _ in 0..5 {
            node.pump().unwrap();
        }
    });
    for problem in ["can be accepted", "can be opened"] {
        assert_eq!(
            log.lines()
                .filter(|it| it.contains(problem) && it.contains("os error 24"))
                .count(),
            1,
            "{log}"
        );
    }

    let mut is_accepted = false;
    node.1.wait(None).unwrap();
    node.1.accept(&mut || {
        is_accepted = true;
        None
    });
    assert!(is_accepted);
}
