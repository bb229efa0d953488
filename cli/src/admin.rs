//! The admin API of `process-hub node`, set up from its flags.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use process_hub_admin::__private::is_loopback;
pub(crate) use process_hub_admin::__private::{mapping, specs};
pub(crate) use process_hub_admin::Probes;
use process_hub_admin::{Admin, AdminServer};
use process_hub_typed::NodeHandle;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::address;
use crate::args::NodeArgs;
use crate::failure::{Failure, Outcome};
use crate::metrics::Recorder;
use crate::secret::{self, Secret};
use crate::watched::WatchedFile;

/// The admin API's bound listener and its settings, before it serves requests.
pub(crate) struct BoundApi {
    listener: TcpListener,
    allowed_hosts: Vec<String>,
    token: Option<watch::Receiver<Secret>>,
    metrics_recorder: Recorder,
    pub(crate) addr: SocketAddr,
}

/// A running API.
pub(crate) struct RunningApi {
    pub(crate) server: AdminServer,
    pub(crate) readiness_probes: Arc<Probes>,
}

/// Binds the admin address, so that a port conflict is detected before the node starts. Returns `None` if the API is
/// off.
pub(crate) async fn bind(args: &NodeArgs) -> Outcome<Option<BoundApi>> {
    let Some(wanted) = address::bind_address(&args.admin)? else { return Ok(None) };
    let file = args.admin_token_file.as_deref().and_then(WatchedFile::new);
    let token = args.admin_token_file.as_deref().map(secret::token).transpose()?;
    let cannot = |error: std::io::Error| {
        Failure::failed(format!("cannot serve the admin API at {wanted}: {error}"))
            .hint("choose an address of this machine and a free port with --admin, or --admin off")
    };

    let no_address = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::InvalidInput => {
            Failure::usage(format!("--admin {wanted} is not a valid address ({error})"))
                .hint("give a port, HOST:PORT, or off")
        }
        _ => Failure::failed(format!("the host of --admin {wanted} cannot be looked up ({error})"))
            .hint("check the name, and that the name server answers"),
    };

    let addrs: Vec<SocketAddr> = tokio::net::lookup_host(&wanted).await.map_err(no_address)?.collect();
    let open = addrs.iter().any(|addr| !is_loopback(addr));
    if open && token.is_none() {
        return Err(Failure::usage(format!("--admin {wanted} is not a loopback address, and no token was given"))
            .hint("give --admin-token-file FILE, or serve at 127.0.0.1"));
    }

    if let Some((path, token)) = args.admin_token_file.as_deref().zip(token.as_ref()) {
        check_token_strength(path, token, open)?;
    }

    let token = token.map(|token| {
        let (replace, current) = watch::channel(token);
        if let Some(file) = file {
            tokio::spawn(reload_token_on_change(file, replace, open));
        }
        current
    });

    let listener = TcpListener::bind(addrs.as_slice()).await.map_err(cannot)?;
    let addr = listener.local_addr().map_err(cannot)?;
    let recorder = Recorder::install()?;
    Ok(Some(BoundApi {
        listener,
        allowed_hosts: args.admin_host.clone(),
        token,
        metrics_recorder: recorder,
        addr,
    }))
}

/// Checks whether the token is easy to guess. A weak token is rejected if `open` is set (other machines can reach the
/// API), and otherwise only logged as a warning.
fn check_token_strength(path: &Path, token: &Secret, open: bool) -> Outcome {
    match secret::token_weakness(path, token) {
        Some(weakness) if open => {
            return Err(Failure::usage(weakness).hint("beyond loopback, the token must be hard to guess"));
        }
        Some(weakness) => tracing::warn!("{weakness}"),
        None => {}
    }

    Ok(())
}

/// Replaces the token whenever its file changes. Keeps the previous token if the new token fails the checks that apply
/// at startup.
async fn reload_token_on_change(mut file: WatchedFile, token: watch::Sender<Secret>, open: bool) {
    loop {
        let path = file.changed().await;
        match secret::token(&path).and_then(|new| check_token_strength(&path, &new, open).map(|()| new)) {
            Ok(new) if new.expose() == token.borrow().expose() => {}
            Ok(new) => {
                token.send_replace(new);
                tracing::info!(file = %path.display(), "the admin API has a new token");
            }
            Err(failure) => tracing::error!(problem = failure.message(), "the admin API keeps its previous token"),
        }
    }
}

/// Starts serving the admin API.
pub(crate) fn serve(bound: BoundApi, node: NodeHandle) -> Outcome<RunningApi> {
    let BoundApi { listener, allowed_hosts: hosts, token, metrics_recorder: recorder, .. } = bound;
    let mut admin = Admin::new(node).hosts(hosts).metrics(move || recorder.render());
    if let Some(token) = token {
        admin = admin.token_from(move || token.borrow().expose().to_owned());
    }

    Ok(RunningApi {
        readiness_probes: admin.probes(),
        server: admin.serve(listener).map_err(Failure::failed)?,
    })
}
