//! Serves a request: checks its token, its permission and the limits, and only then reads its body.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::{Path, Query, Request};
use axum::http::header::{AUTHORIZATION, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, RequestPartsExt, Router};
use futures_util::StreamExt;
use process_hub_durable::{DurableHub, ErrorKind, Search};
use process_hub_typed::{ChildId, Hub};
use serde::Deserialize;
use tokio::sync::watch;

use super::access::{Access, GrantSource};
use super::body::parse;
use super::calling::{AdmittedRequest, Operation, REPLY_PART_HEADER};
use super::connections::Connections;
use super::error::{SEE_DOCUMENT, failed};
use super::exposed::{Follow, Route, Work};
use super::limits::Quota;
use super::{Grant, Limits, Verb, browsers, openapi};
use crate::durable::idempotency::idempotency_key;
use crate::http::error::ApiError;
use crate::http::params::child_id;
use crate::http::refusals::{SLASH_IN_ID_HINT, wrong_method};
use crate::http::trace::continue_trace;
use crate::server::guard::single_header;
use crate::server::slots::OpenConnection;
use crate::server::streams::Streams;

/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(20);

struct Service {
    hub: Hub,
    access: Access,
    limits: Limits,
    connections: Connections,
    requests: Quota,
    searches: Quota,
    streams: Quota,
    events: Streams,
    /// The kind of each exposed call.
    calls: Vec<&'static str>,
}

pub(super) fn router<S: Clone + Send + Sync + 'static>(
    hub: Hub,
    routes: Vec<Route>,
    access: Access,
    limits: Limits,
    stop: watch::Sender<bool>,
) -> Router<S> {
    let document = Arc::new(openapi::document(hub.id().as_str(), &routes));
    let quota = |name, most| Quota::new(name, most, limits.per_principal);
    let service = Arc::new(Service {
        hub,
        access,
        limits,
        connections: Connections::new(limits.connections),
        searches: Quota::new("searches", limits.requests, limits.searches_per_principal),
        requests: quota("requests", limits.requests),
        streams: quota("streams", limits.streams),
        events: Streams::unlimited(stop),
        calls: routes
            .iter()
            .filter(|route| route.verb == Verb::Call)
            .map(|route| route.kind)
            .collect(),
    });

    let mut router = Router::new();
    for route in routes {
        let path = route.path();
        let verb = route.verb;
        let shared = Arc::new((service.clone(), route));
        let serve = |request: Request| async move {
            let (service, route) = &*shared;
            service.serve(route, request).await
        };
        let methods = if verb == Verb::Subscribe {
            get(serve)
        } else {
            post(serve).layer(from_fn(continue_trace))
        };
        router = router.route(&path, methods);
    }

    let describe = |mut parts: Parts| async move {
        service.admit(&parts, None).await?;
        Ok::<_, ApiError>(Json(openapi::as_mounted(&document, &mut parts).await))
    };
    router
        .route("/openapi.json", get(describe))
        .method_not_allowed_fallback(wrong_method)
}

pub(super) async fn no_such_route(uri: Uri) -> ApiError {
    let hint = format!("{SEE_DOCUMENT}; {SLASH_IN_ID_HINT}");
    ApiError::not_found("unknown_route", format!("nothing is exposed at {}", uri.path()), hint)
}

/// The child in the path, if the grant allows this route for it.
async fn allowed_child(route: &Route, grant: &Grant, parts: &mut Parts) -> Result<ChildId, ApiError> {
    // A router that nests this one may have parameters of its own, which come first.
    let Path(parameters) = parts.extract::<Path<Vec<(String, String)>>>().await?;
    let id = child_id(parameters.last().map_or("", |(_, id)| id))?;
    grant.require(route.kind, route.verb, route.name(), id.as_str()).map(|()| id)
}

#[derive(Deserialize)]
struct Following {
    after: Option<String>,
    /// A browser's `EventSource` cannot set a header.
    access_token: Option<String>,
}

impl Following {
    /// A `+` stands for itself, as in a token in Base64, and not for a space.
    fn of(uri: &Uri) -> Result<Self, ApiError> {
        let escaped = format!("/?{}", uri.query().unwrap_or_default().replace('+', "%2B")).parse();
        Ok(Query::try_from_uri(escaped.as_ref().unwrap_or(uri))?.0)
    }
}

/// Keeps the request's connection from giving way to a new one.
fn busy_guard(parts: &Parts) -> Option<Arc<()>> {
    parts
        .extensions
        .get::<Arc<OpenConnection>>()
        .map(|visitor| visitor.busy_guard())
}

impl Service {
    async fn serve(&self, route: &Route, request: Request) -> Response {
        let (mut parts, body) = request.into_parts();
        let _connection = busy_guard(&parts);
        let served = match &route.work {
            Work::Request(operation) => self.request(route, operation, parts, body).await,
            Work::Search(names) => Box::pin(self.search(route.kind, names, parts, body)).await,
            Work::Events(follow) => {
                let stream = Box::pin(self.follow(route, *follow, &mut parts)).await;
                stream.or_else(|error| browsers::refuse_stream(error, &parts.headers))
            }
        };

        let mut response = served.into_response();
        let is_busy = matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
        // A repeat under the same key would get the child's own error again.
        if is_busy && !response.headers().contains_key(REPLY_PART_HEADER) {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(1));
        }

        response
    }

    /// Checks the token, and lets the connection stay open.
    async fn admit(&self, parts: &Parts, in_url: Option<&str>) -> Result<(Arc<Grant>, GrantSource), ApiError> {
        let header = single_header(&parts.headers, AUTHORIZATION.as_str())?.and_then(|header| header.split_once(' '));
        let token = header
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .map(|(_, token)| token.trim());
        let granted = self.access.grant(token.or(in_url)).await;
        let visitor = parts.extensions.get::<Arc<OpenConnection>>();

        // A revoked token must not keep connections open. One request may lack a token, as a preflight does.
        if let Some(visitor) = visitor {
            visitor.set_responses_left(if granted.is_ok() { 2 } else { 0 });
        }

        let (grant, source) = granted?;
        if let Some(visitor) = visitor.filter(|visitor| !visitor.has_slot()) {
            self.connections.admit(visitor, &grant.principal)?;
        }

        Ok((grant, source))
    }

    /// A customer's `Verb::Call` also covers a call that a later release exposes for the staff.
    fn warn_of_unnamed_call(&self, route: &Route, operation: &Operation, grant: &Grant) {
        if route.verb == Verb::Call && grant.has_all_calls_on_some_ids(route.kind) {
            operation.unnamed_call_warnings.call_once(|| {
                if self.calls.iter().filter(|kind| **kind == route.kind).count() > 1 {
                    let remedy = "name its calls with `allow_calls` or `allow_id_calls`";
                    crate::log::warn!(
                        ?route,
                        remedy,
                        "a token for some ids may use every call of the kind, also future ones"
                    );
                }
            });
        }
    }

    async fn read(&self, body: Body) -> Result<Bytes, ApiError> {
        let most = self.limits.body_bytes;
        let too_large = || {
            let message = format!("the body has more than {most} bytes, or is cut off");
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, "send a smaller, complete body")
        };
        if body.size_hint().lower() > most as u64 {
            return Err(too_large());
        }

        // Error `unreadable_body` (400): the body is incomplete, or has arrived too slowly
        let slow = |_| ApiError::bad_request("unreadable_body", "the body has not arrived in time", "send it at once");
        tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, most))
            .await
            .map_err(slow)?
            .map_err(|_| too_large())
    }

    async fn request(
        &self,
        route: &Route,
        operation: &Operation,
        mut parts: Parts,
        body: Body,
    ) -> Result<Response, ApiError> {
        let begun = async {
            let (grant, _) = self.admit(&parts, None).await?;
            let id = allowed_child(route, &grant, &mut parts).await?;
            self.warn_of_unnamed_call(route, operation, &grant);

            let key = idempotency_key(&parts.headers)?.map(|key| key.scoped(|name| grant.scoped_key(name)));
            let permit = self.requests.take(&grant.principal)?;
            let body = self.read(body).await?;
            let key = match key {
                Some(key) => Some(
                    key.name_at(&self.hub.durables(), route.kind, id.as_str())
                        .await
                        .map_err(failed)?,
                ),
                None => None,
            };
            let admitted = AdmittedRequest { id: id.as_str(), principal: &grant.principal, key, body: &body };
            (operation.begin)(&self.hub, admitted).map(|reply| (permit, reply))
        };
        let (_permit, reply) = begun.await.map_err(|error: ApiError| error.with_handled(false))?;
        reply.await
    }

    async fn search(&self, kind: &str, names: &[String], parts: Parts, body: Body) -> Result<Response, ApiError> {
        let (grant, _) = self.admit(&parts, None).await?;
        let _permits = (self.requests.take(&grant.principal)?, self.searches.take(&grant.principal)?);
        let mut search: Search = parse(&self.read(body).await?)?;
        if let ([only], "") = (&Vec::from_iter(grant.prefixes(kind, Verb::Search, None))[..], search.scope().1) {
            search = search.id_prefix(*only);
        }

        let (name, id_prefix) = search.scope();
        grant.require(kind, Verb::Search, None, id_prefix)?;
        if !names.iter().any(|exposed| exposed == name) {
            let message = format!("{kind} cannot be searched by {name:?}");
            return Err(ApiError::bad_request("bad_search", message, format!("use one of {names:?}")));
        }

        let mut page = self
            .hub
            .durables()
            .search(kind, &search)
            .await
            .map_err(|error| match error.kind() {
                ErrorKind::Invalid => crate::durable::search::refused(error),
                _ => failed(error),
            })?;

        for hit in &mut page.hits {
            hit.values.retain(|name, _| names.contains(name));
        }

        Ok(Json(page).into_response())
    }

    async fn follow(&self, route: &Route, follow: Follow, parts: &mut Parts) -> Result<Response, ApiError> {
        let Following { after, access_token } = Following::of(&parts.uri)?;
        let (grant, source) = self.admit(parts, access_token.as_deref()).await?;
        let id = allowed_child(route, &grant, parts).await?;
        let held = (self.streams.take(&grant.principal)?, busy_guard(parts));
        let recheck = self.limits.recheck;
        let after = crate::durable::events::resumes_after(&parts.headers, after.as_deref())?;
        let events = follow(self.hub.durables(), id, after).await.map_err(failed)?;
        let events = events.take_until(async move {
            let _held = held;
            source.revoked(grant, recheck).await;
        });
        self.events.clone().serve_events(events).await
    }
}
