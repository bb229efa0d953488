//! An operator's tools: signals, the admin API, the program `process-hub`, and `psql`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use tempfile::NamedTempFile;

use crate::support::{Process, SHOP, TOKEN, until};

/// The output of a success, or of a failure.
pub(super) type Outcome = Result<String, String>;

/// It keeps no connections, which would belong to one test's runtime and to one incarnation of a node.
static HTTP: LazyLock<reqwest::Client> = LazyLock::new(|| {
    #[allow(deprecated, reason = "the provider with post-quantum key exchange takes long to build")]
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let builder = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only(Vec::new())
        .pool_max_idle_per_host(0);
    builder.timeout(Duration::from_secs(20)).build().unwrap()
});

pub(super) async fn get(admin: &str, path: &str) -> Outcome {
    let request = HTTP.get(format!("http://{admin}/v1/{path}")).bearer_auth(TOKEN);
    let answer = request.send().await.map_err(|error| error.to_string())?;
    let is_success = answer.status().is_success();
    let text = answer.text().await.map_err(|error| error.to_string())?;
    if is_success { Ok(text) } else { Err(text) }
}

/// Runs a command to its end, while the orders go on.
pub(super) async fn run(mut command: Command) -> Outcome {
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        .trim()
        .to_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(format!("{}: {text}", output.status))
    }
}

/// The program of another package, which cargo does not build for this test.
pub(super) fn process_hub() -> PathBuf {
    let program = Path::new(SHOP).with_file_name("process-hub");
    assert!(
        program.exists(),
        "{} is missing: run `cargo build --profile test -p process-hub-cli --bin process-hub`",
        program.display()
    );

    program
}

/// The URL of a new database behind PgBouncer. `None` outside `.ci/servers`.
pub(super) async fn new_database(name: &str) -> Option<String> {
    let server = std::env::var("TEST_POSTGRES").ok()?;
    let pooler = std::env::var("TEST_POSTGRES_POOLER").ok()?;
    let mut psql = Command::new("psql");
    psql.arg(format!("{server}/postgres"))
        .arg("-qXc")
        .arg(format!("CREATE DATABASE {name}"));
    run(psql).await.unwrap();
    Some(format!("{pooler}/{name}"))
}

impl Process {
    /// Runs a command of `process-hub` against this node.
    pub(super) async fn operate(&self, args: &[&str]) -> Outcome {
        let token = NamedTempFile::new().unwrap();
        let mut command = Command::new(process_hub());
        std::fs::write(token.path(), TOKEN).unwrap();
        command
            .args(args)
            .arg("--admin")
            .arg(&self.admin)
            .env("PROCESS_HUB_TOKEN_FILE", token.path());

        run(command).await
    }

    /// Waits until a probe, such as `ready`, succeeds.
    pub(super) async fn passes(&mut self, probe: &str) {
        let name = &self.name;
        let admin = &self.admin;
        let child = self.child.as_mut().unwrap();
        let passes = async || {
            assert_eq!(child.try_wait().unwrap(), None, "{name} has exited");
            get(admin, probe).await.is_ok()
        };
        until(&format!("{name} passes the probe `{probe}`"), passes).await;
    }

    pub(super) async fn join(&mut self, program: &str) -> Outcome {
        self.start(program);
        self.passes("ready").await;
        Ok(format!("{} is ready", self.name))
    }

    /// Sends SIGTERM, and waits until the node has exited.
    pub(super) async fn leave(&mut self) -> Outcome {
        let mut kill = Command::new("sh");
        kill.arg("-c").arg(format!("kill {}", self.pid()));
        run(kill).await?;
        let child = self.child.as_mut().unwrap();
        until("a node leaves", async || child.try_wait().unwrap().is_some()).await;

        let status = child.wait().unwrap();
        if status.success() {
            Ok(status.to_string())
        } else {
            Err(status.to_string())
        }
    }
}
