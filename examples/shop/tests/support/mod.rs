//! Runs the shop's processes and its provider. `SHOP_STORE` names an empty store to use instead of SQLite.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use futures_util::{StreamExt, stream};
use process_hub::client::{Client, Search};
use serde::Serialize;
use serde::de::DeserializeOwned;
use shop::bank::Bank;
use shop::kinds::{Item, Ledger, Order, Status};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) const SHOP: &str = env!("CARGO_BIN_EXE_shop");
pub(crate) const TOKEN: &str = "only-for-tests-only-for-tests-only";
const PRICE: u32 = 250;
pub(crate) const CALLERS: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct Shop {
    pub(crate) client: Client,
    pub(crate) gateways: Vec<String>,
    pub(crate) bank: Arc<Bank>,
    /// Whether the proxies between the nodes carry nothing.
    pub(crate) is_cut: watch::Sender<bool>,
    /// The nodes' working directory, with their logs.
    pub(crate) dir: TempDir,
}

/// After a failure, keeps the logs and prints their last warnings.
impl Drop for Shop {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }

        self.dir.disable_cleanup(true);
        for path in (0..self.gateways.len()).map(|number| self.dir.path().join(format!("n{number}.log"))) {
            let log = fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<_> = log.lines().filter(|line| !line.contains(" INFO ")).collect();
            eprintln!("--- {}\n{}", path.display(), lines[lines.len().saturating_sub(40)..].join("\n"));
        }
    }
}

/// A node, which keeps its flags and its log across restarts.
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) listen: String,
    pub(crate) admin: String,
    pub(crate) flags: Vec<String>,
    pub(crate) dir: PathBuf,
    /// `None` until the first start.
    pub(crate) child: Option<Child>,
}

impl Process {
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.envs([("SHOP_TOKEN", TOKEN), ("NO_COLOR", "1"), ("RUST_LOG", "info,process_hub::callback=off")]);
        command.current_dir(&self.dir).args(&self.flags);
        command
    }

    pub(crate) fn start(&mut self, program: &str) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.dir.join(format!("{}.log", self.name)));
        self.child = Some(
            self.command(program)
                .stdout(Stdio::null())
                .stderr(log.unwrap())
                .spawn()
                .unwrap(),
        );
    }

    pub(crate) fn pid(&self) -> String {
        self.child.as_ref().unwrap().id().to_string()
    }

    pub(crate) fn kill(&mut self) {
        if let Some(child) = &mut self.child {
            child.kill().and_then(|()| child.wait()).unwrap();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// A port below those that the system hands out, so that it stays free while its process restarts.
fn free_port() -> u16 {
    static TAKEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut ports = std::iter::repeat_with(|| 10_000 + (getrandom::u32().unwrap() % 20_000) as u16);
    let is_free =
        |port: u16| TAKEN.lock().unwrap().insert(port) && std::net::TcpListener::bind(("127.0.0.1", port)).is_ok();
    ports.find(|port| is_free(*port)).unwrap()
}

async fn proxy(listener: TcpListener, to: String, is_cut: watch::Receiver<bool>) {
    while let Ok((mut near, _)) = listener.accept().await {
        let Ok(mut far) = TcpStream::connect(&to).await else { continue };
        let _ = near.set_nodelay(true);
        let _ = far.set_nodelay(true);

        let mut is_cut = is_cut.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
                _ = is_cut.wait_for(|is_cut| *is_cut) => {}
            }
            drop(is_cut.wait_for(|is_cut| !is_cut).await);
        });
    }
}

pub(crate) async fn until(description: &str, mut holds: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < TIMEOUT, "{description}");
        sleep(Duration::from_millis(200)).await;
    }
}

impl Shop {
    /// Starts nodes that reach each other through proxies, and adds stock.
    pub(crate) async fn open(nodes: usize, stock: u64) -> (Self, Vec<Process>) {
        let provider = |bank| shop::provider::server(bank, Duration::from_millis(200));
        let (shop, mut processes) = Self::prepare(nodes, std::env::var("SHOP_STORE").ok(), provider).await;
        let mut peers = Vec::new();
        if nodes > 1 {
            for process in &mut processes {
                let (listener, address) = listen().await;
                tokio::spawn(proxy(listener, process.listen.clone(), shop.is_cut.subscribe()));
                process.flags.push(format!("--advertise={address}"));
                peers.push(format!("--join={address}"));
            }
        }

        for process in &mut processes {
            process.flags.extend_from_slice(&peers);
            process.start(SHOP);
        }
        shop.add_stock(stock).await;
        (shop, processes)
    }

    /// Starts the provider. The nodes do not run yet, and have no peers. The default store is SQLite.
    pub(crate) async fn prepare(
        nodes: usize,
        store: Option<String>,
        server: impl FnOnce(Arc<Bank>) -> Router,
    ) -> (Self, Vec<Process>) {
        let dir = TempDir::with_prefix_in("shop-", env!("CARGO_TARGET_TMPDIR")).unwrap();
        let bank = Arc::<Bank>::default();
        let store = store.unwrap_or("sqlite:shop.db".into());
        let (listener, provider) = listen().await;
        tokio::spawn(axum::serve(listener, server(bank.clone())).into_future());

        let mut gateways = Vec::new();
        let mut processes = Vec::new();
        for number in 0..nodes {
            let name = format!("n{number}");
            let port = free_port();
            let admin_port = free_port();
            let listen = format!("127.0.0.1:{}", free_port());
            let admin = format!("127.0.0.1:{admin_port}");
            let flags = vec![
                format!("--name={name}"),
                format!("--listen={listen}"),
                format!("--port={port}"),
                format!("--admin-port={admin_port}"),
                format!("--provider=http://{provider}"),
                format!("--store={store}"),
            ];

            gateways.push(format!("http://127.0.0.1:{port}"));
            processes.push(Process { name, listen, admin, flags, dir: dir.path().to_owned(), child: None });
        }

        let client = Client::new(&gateways, TOKEN).unwrap();
        let is_cut = watch::Sender::new(false);
        (Self { client, gateways, bank, is_cut, dir }, processes)
    }

    pub(crate) async fn add_stock(&self, stock: u64) {
        self.call("item", "tea", "add", &Item { stock, cents: PRICE }).await;
    }

    pub(crate) async fn call(&self, kind: &str, id: &str, name: &str, body: &impl Serialize) {
        let child = self.client.child(kind, id);
        let call = || child.call_once::<Result<serde_json::Value, String>>(name, name, body);
        until(name, async || {
            call()
                .await
                .map(Result::unwrap)
                .inspect_err(|error| eprintln!("{error}"))
                .is_ok()
        })
        .await;
    }

    pub(crate) async fn show<T: DeserializeOwned>(&self, kind: &str, id: &str) -> T {
        self.client
            .child(kind, id)
            .query::<Result<T, String>>("show", &())
            .await
            .unwrap()
            .unwrap()
    }

    pub(crate) async fn search(&self, status: &str) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        let mut next = None;
        loop {
            let search = Search::equal("status", status).limit(100).after(next);
            let page = self.client.search("order", &search).await.unwrap();
            ids.extend(page.hits.into_iter().map(|hit| hit.id));
            next = page.next;

            if next.is_none() {
                return ids;
            }
        }
    }

    /// Waits until all orders have ended, and checks them against the bank, the stock, the ledger and the index.
    pub(crate) async fn audit(&self, orders: u64, stock: u64) {
        until("all orders end", async || self.search("open").await.is_empty()).await;
        let show = async |number| (format!("o{number}"), self.show::<Order>("order", &format!("o{number}")).await);
        let mut paid = BTreeSet::new();
        let mut released = BTreeSet::new();
        for (id, order) in stream::iter(0..orders).map(show).buffered(CALLERS).collect::<Vec<_>>().await {
            let is_paid = order.status == Status::Paid;
            assert_eq!(self.bank.taken(&order.basket.card), if is_paid { PRICE.into() } else { 0 }, "{id}: {order:?}");
            if is_paid { &mut paid } else { &mut released }.insert(id);
        }
        assert!(self.search("paid").await == paid && self.search("released").await == released);

        self.check_books(paid.len() as u64, stock).await;
        println!("{} orders are paid, and {} released", paid.len(), released.len());
    }

    /// Waits for the last messages of the orders, and checks that the stock and the ledger agree with the paid ones.
    pub(crate) async fn check_books(&self, paid: u64, stock: u64) {
        assert!(paid > 0);
        let wanted = (stock - paid, paid as i64 * i64::from(PRICE));
        let began = Instant::now();
        loop {
            let item = self.show::<Item>("item", "tea").await;
            let ledger = self.show::<Ledger>("ledger", Ledger::ID).await;
            if (item.stock, ledger.cents) == wanted {
                return;
            }

            assert!(began.elapsed() < TIMEOUT / 2, "the stock and the cents must be {wanted:?}: {item:?}, {ledger:?}");
            sleep(Duration::from_millis(200)).await;
        }
    }
}
