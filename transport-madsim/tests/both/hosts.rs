//! Hosts outside the cluster, and their faults.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use process_hub::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::sim::net::{TcpListener, TcpStream};
use crate::sim::{Cluster, Fault, Faults, Host, Promise, Simulation, note};

/// Answers each byte with the number of the host's boots.
async fn device(host: Host) -> io::Result<()> {
    let boots = host.shared::<AtomicU64>().fetch_add(1, Ordering::Relaxed) + 1;
    let listener = TcpListener::bind("0.0.0.0:80").await?;
    note("listens");

    loop {
        let (mut stream, _) = listener.accept().await?;
        host.spawn(async move {
            while stream.read_u8().await.is_ok() {
                stream.write_u64(boots).await?;
                stream.flush().await?;
            }
            io::Result::Ok(())
        });
    }
}

#[derive(Default)]
struct Reader(Option<TcpStream>);

#[process_hub::child(kind = "reader", handover = false)]
impl Reader {
    /// `None` if the device fails or takes a tenth of a second. The next read then connects again.
    #[call]
    async fn read(&mut self) -> Option<u64> {
        let exchange = async {
            let mut stream = match self.0.take() {
                Some(stream) => stream,
                None => TcpStream::connect("device:80").await?,
            };
            stream.write_u8(0).await?;
            stream.flush().await?;
            stream.read_u64().await.inspect(|_| self.0 = Some(stream))
        };

        tokio::time::timeout(Duration::from_millis(100), exchange).await.ok()?.ok()
    }

    #[call]
    async fn download(&mut self) -> bool {
        let mut bytes = Vec::new();
        TcpStream::connect("bank:80")
            .await
            .unwrap()
            .read_to_end(&mut bytes)
            .await
            .unwrap();

        bytes.into_iter().eq((0..=250).cycle().take(40_000))
    }
}

fn readers() -> Simulation {
    let reader = |hub: process_hub::HubBuilder| hub.child::<Reader>().static_children(ChildSpec::of::<Reader>("r", ()));
    Simulation::of(reader)
        .host("device:80", device)
        .nodes(1)
        .seeds(0..1)
        .shrink_time(Duration::MAX)
}

async fn read(cluster: &Cluster) -> Option<u64> {
    cluster.ask("r", async |reader: ChildRef<Reader>| reader.read().await).await
}

#[test]
fn a_restart_breaks_old_connections_and_serves_the_first_new_one() {
    readers().run(|cluster| async move {
        assert_eq!(read(&cluster).await, Some(1));
        cluster.restart_host("device");
        cluster.sleep(Duration::from_millis(20)).await;
        assert_eq!([read(&cluster).await, read(&cluster).await], [None, Some(2)]);
    });
}

#[test]
fn a_cut_stops_old_and_new_connections_until_the_heal() {
    readers().run(|cluster| async move {
        assert_eq!(read(&cluster).await, Some(1));
        cluster.cut_host("device");
        assert_eq!([read(&cluster).await, read(&cluster).await], [None, None]);
        cluster.heal_host("device");
        assert_eq!(read(&cluster).await, Some(1));
    });
}

#[test]
fn each_host_fault_is_detected_shrunk_and_reported() {
    let scenario = |cluster: Arc<Cluster>| async move {
        for _ in 0..100 {
            assert!(read(&cluster).await.is_some(), "a read fails");
            cluster.sleep(Duration::from_millis(50)).await;
        }
    };

    for (family, line) in [
        (Fault::HostCut, "n1 and device cannot reach each other"),
        (Fault::HostSlow, "The packets of device are delayed"),
        (Fault::HostRestart, "device crashes"),
        (Fault::HostVanish, "device vanishes"),
    ] {
        let failure = readers().faults(Faults::only([family])).try_run(scenario).unwrap_err();
        let story = failure.story.join("\n");
        assert!(failure.events == 1 && story.contains(line) && story.contains("device: listens"), "{failure}");
    }
}

#[test]
fn a_host_is_back_after_all_faults() {
    readers().nodes(3).faults(Faults::any()).seeds(0..3).run(|cluster| async move {
        cluster.workload(20, async |_| read(&cluster).await).await;
        cluster.quiet().await;
        read(&cluster).await;
        assert_eq!(read(&cluster).await, Some(cluster.shared::<AtomicU64>().load(Ordering::Relaxed)));
    });
}

#[test]
fn a_host_delivers_all_bytes_before_its_close() {
    let sender = async |_| {
        let listener = TcpListener::bind("0.0.0.0:80").await?;
        loop {
            let (mut stream, _) = listener.accept().await?;
            stream.write_all(&Vec::from_iter((0..=250).cycle().take(40_000))).await?;
            stream.flush().await?;
        }
    };

    for name in ["bank", "bank:80"] {
        readers()
            .host(name, sender)
            .faults(Faults::only([Fault::HostFragments]))
            .run(async |cluster| {
                cluster.sleep(Duration::from_millis(50)).await;
                let download = async |_| cluster.ask("r", async |it: ChildRef<Reader>| it.download().await).await;
                assert_eq!(cluster.workload(10, download).await, [true; 10]);
            });
    }
}

#[test]
fn an_error_or_a_panic_on_a_host_fails_the_run() {
    let fails = readers().host("bank", async |_| Err(io::Error::other("no vault")));
    let panics = readers().host("bank", async |host: Host| {
        host.spawn(async { panic!("no vault") });
        Ok(())
    });
    for simulation in [fails, panics] {
        let failure = simulation.try_run(|_| async {}).unwrap_err();
        assert!(failure.promise == Promise::NoPanic && failure.message.ends_with("no vault"), "{failure}");
        assert!(failure.to_string().contains("A task on bank panics"), "{failure}");
    }
}

#[test]
#[should_panic = "write a name and a port"]
fn a_host_name_with_a_bad_port_is_refused() {
    let _ = readers().host("bank:http", device);
}

#[cfg(unix)]
#[test]
fn a_real_socket_ends_the_run_with_advice() {
    #[derive(Default)]
    struct Mistaken;

    #[process_hub::child(kind = "mistaken")]
    impl Mistaken {
        #[call]
        fn dial(&mut self) -> bool {
            crate::real_tokio::net::UnixStream::pair().is_ok()
        }
    }

    let simulation = Simulation::of(|hub| hub.child::<Mistaken>()).nodes(1).may_panic();
    let failure = simulation.try_run(|cluster| async move {
        cluster.hub(0).get_or_start::<Mistaken>("m", ()).await.unwrap();
        cluster.ask("m", async |child: ChildRef<Mistaken>| child.dial().await).await;
    });
    let report = failure.unwrap_err().to_string();
    assert!(
        report.matches("`Simulation::host`").count() == 1 && report.contains("on n1 uses the real tokio"),
        "{report}"
    );
}
