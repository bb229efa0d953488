//! A slow and unreliable payment provider over HTTP, and the shop's client for it.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::put;
use axum::{Json, Router};
use futures_util::future::BoxFuture;
use process_hub::durable::ActivityError;
use reqwest::RequestBuilder;

use crate::bank::Bank;
use crate::kinds::{Charge, Provider};

const LOSES_ONE_IN: u32 = 5;
const SLOW_CARD_DELAY: Duration = Duration::from_secs(20);

/// The provider's server. It answers within `delay`, and loses one answer in five. For the card `slow` it takes 20 s,
/// and for `stuck` it takes the money and never answers.
pub fn server(bank: Arc<Bank>, delay: Duration) -> Router {
    let answer = move |status| async move {
        // One draw decides both: its top byte is the share of `delay`, and its remainder may lose the answer.
        let luck = getrandom::u32().unwrap_or(1);
        tokio::time::sleep(delay * (luck >> 24) / 256).await;
        if luck.is_multiple_of(LOSES_ONE_IN) {
            StatusCode::BAD_GATEWAY
        } else {
            status
        }
    };

    let charge = move |bank: State<Arc<Bank>>, key: Path<String>, charge: Json<Charge>| async move {
        let is_accepted = bank.take(&key, &charge.card, charge.cents);
        match charge.card.split(' ').next() {
            Some("slow") => tokio::time::sleep(SLOW_CARD_DELAY).await,
            Some("stuck") => std::future::pending().await,
            _ => {}
        }

        answer(if is_accepted { StatusCode::OK } else { StatusCode::PAYMENT_REQUIRED }).await
    };

    let refund = move |bank: State<Arc<Bank>>, key: Path<String>| {
        bank.give_back(&key);
        answer(StatusCode::OK)
    };

    Router::new()
        .route("/charges/{key}", put(charge).delete(refund))
        .with_state(bank)
}

#[derive(Debug)]
pub struct Client {
    http: reqwest::Client,
    url: String,
}

impl Client {
    pub fn new(url: String) -> reqwest::Result<Self> {
        // This fails only if the process has chosen its cryptography already.
        #[allow(deprecated, reason = "the provider with post-quantum key exchange takes long to build")]
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();

        Ok(Self { http: reqwest::Client::builder().no_proxy().build()?, url })
    }
}

impl Provider for Client {
    fn charge<'a>(&'a self, key: &'a str, charge: Charge) -> BoxFuture<'a, Result<(), ActivityError>> {
        let request = self
            .http
            .put(format!("{}/charges/{key}", self.url))
            .header("content-type", "application/json");
        Box::pin(async move { send(request.body(serde_json::to_vec(&charge)?)).await })
    }

    fn refund<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), ActivityError>> {
        Box::pin(send(self.http.delete(format!("{}/charges/{key}", self.url))))
    }
}

async fn send(request: RequestBuilder) -> Result<(), ActivityError> {
    match request.send().await {
        Err(error) if error.is_connect() => Err(ActivityError::unavailable(error)),
        Ok(answer) if answer.status() == StatusCode::PAYMENT_REQUIRED => Err(ActivityError::rejected("declined")),
        answer => Ok(answer?.error_for_status().map(drop)?),
    }
}
