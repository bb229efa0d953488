//! Chat sessions as children, served over HTTP by every node. The script `rolling-restart` runs three of these nodes
//! under load.

mod session;
mod store;

use std::time::Duration;

use anyhow::{Context as _, bail};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use process_hub::admin::Admin;
use process_hub::{Hub, HubConfig, MessageFor, Migration, NodeHandle};
use process_hub_tcp::Node;
use tokio::net::TcpListener;

use crate::session::{GetStatus, Invite, Post, Session};
use crate::store::Store;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().log_internal_errors(false).init();

    let args: Vec<String> = std::env::args().collect();
    let [_, name, database, http, admin, listen, join @ ..] = &args[..] else {
        bail!("usage: sessions NAME DATABASE HTTP_ADDRESS ADMIN_ADDRESS CLUSTER_ADDRESS [PEER_ADDRESS...]");
    };

    let store = Store::open(database).with_context(|| format!("cannot open {database}"))?;

    // At a signal, a balancer gets time to notice the failing probe. The open HTTP requests need the node, so the server
    // then gets time to finish them before the node leaves.
    let builder = Node::builder(name)
        .listen(listen)
        .join(join)
        .leave_delay(Duration::from_secs(2))
        .service_grace(Duration::from_secs(10));

    let service = async |node: NodeHandle| {
        let config = HubConfig { migration: Migration::hot_swap(), ..HubConfig::new("sessions".parse()?) };
        let hub = node.hub(config).resource(store).child::<Session>().start().await?;
        Admin::new(node.clone()).serve(bind(admin).await?)?;
        hub.ready().await?;

        let server = axum::serve(bind(http).await?, router(hub));
        Ok(server.with_graceful_shutdown(node.stop_signal()).await?)
    };
    builder.run(service).await
}

fn router(hub: Hub) -> Router {
    Router::new()
        .route("/sessions/{id}", get(|hub, id| ask(hub, id, GetStatus)))
        .route("/sessions/{id}/lines", post(|hub, id, text| ask(hub, id, Post(text))))
        .route("/sessions/{id}/invitations", post(|hub, id, guest| ask(hub, id, Invite(guest))))
        .with_state(hub)
}

async fn bind(address: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen at {address}"))
}

async fn ask<M: MessageFor<Session>>(
    State(hub): State<Hub>,
    Path(id): Path<process_hub::ChildId>,
    message: M,
) -> Result<Json<M::Reply>, (StatusCode, String)> {
    let session = hub.get_or_start::<Session>(id, ()).await.map_err(unavailable)?;
    let reply = session.ask(message).await.map_err(unavailable)?;
    Ok(Json(reply))
}

fn unavailable(error: impl std::fmt::Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
