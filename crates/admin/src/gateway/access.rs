//! Tokens, and the permissions that they grant.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};
use std::time::Duration;

use axum::BoxError;
use axum::http::StatusCode;
use data_encoding::BASE64URL_NOPAD;
use futures_util::future::BoxFuture;
use process_hub_durable::__private::Selector;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::error::GatewayError;
use super::limits::WarningThrottle;
use crate::http::error::ApiError;
use crate::server::guard::MIN_SECRET_BYTES;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// An operation that a [`Grant`] can allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Verb {
    /// Send the exposed messages.
    Call,
    /// Ask the exposed queries.
    Query,
    /// Find children by the exposed values of the index.
    Search,
    /// Follow events.
    Subscribe,
}

impl Verb {
    /// All verbs.
    pub const ALL: &[Self] = &[Self::Call, Self::Query, Self::Search, Self::Subscribe];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Call => "call",
            Self::Query => "query",
            Self::Search => "search",
            Self::Subscribe => "subscribe",
        }
    }
}

/// The permissions of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Grant {
    pub(super) principal: Arc<str>,
    allowed: Vec<Permission>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Permission {
    kind: String,
    ids: Ids<String>,
    verb: Verb,
    /// The name of one call or query; `None` for all of the verb's routes.
    name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ids<T> {
    Prefix(T),
    One(T),
}

impl Grant {
    /// A grant that allows nothing. `principal` names the user or the application, and stays the same when its token is
    /// replaced. Each principal has its own idempotency keys, and its own share of the limits.
    pub fn new(principal: impl AsRef<str>) -> Self {
        Self { principal: principal.as_ref().into(), allowed: Vec::new() }
    }

    /// Allows these verbs on the children of a kind whose id begins with `id_prefix`. End a prefix with a separator
    /// that no name contains: `ann` also covers `anna:1`, and `ann:` does not. Any other prefix gets a warning in the log.
    ///
    /// [`Verb::Call`] covers every exposed call of the kind, and [`Verb::Query`] every query. If some of them are not
    /// for this principal, use [`Grant::allow_calls`] and [`Grant::allow_queries`] instead.
    pub fn allow(self, kind: &str, id_prefix: &str, verbs: &[Verb]) -> Self {
        verbs
            .iter()
            .fold(self, |grant, verb| grant.with(kind, Ids::Prefix(id_prefix), *verb, None))
    }

    /// Like [`Grant::allow`], for the calls that are exposed under these names.
    pub fn allow_calls(self, kind: &str, id_prefix: &str, names: &[&str]) -> Self {
        names
            .iter()
            .fold(self, |grant, name| grant.with(kind, Ids::Prefix(id_prefix), Verb::Call, Some(name)))
    }

    /// Like [`Grant::allow`], for the queries that are exposed under these names.
    pub fn allow_queries(self, kind: &str, id_prefix: &str, names: &[&str]) -> Self {
        names
            .iter()
            .fold(self, |grant, name| grant.with(kind, Ids::Prefix(id_prefix), Verb::Query, Some(name)))
    }

    /// Like [`Grant::allow`], for the one child that has this id. A search covers a prefix, so [`Verb::Search`] allows
    /// nothing here.
    pub fn allow_id(self, kind: &str, id: &str, verbs: &[Verb]) -> Self {
        let verbs = verbs.iter().filter(|verb| **verb != Verb::Search);
        verbs.fold(self, |grant, verb| grant.with(kind, Ids::One(id), *verb, None))
    }

    /// Like [`Grant::allow_id`], for the calls that are exposed under these names.
    pub fn allow_id_calls(self, kind: &str, id: &str, names: &[&str]) -> Self {
        names
            .iter()
            .fold(self, |grant, name| grant.with(kind, Ids::One(id), Verb::Call, Some(name)))
    }

    /// Like [`Grant::allow_id`], for the queries that are exposed under these names.
    pub fn allow_id_queries(self, kind: &str, id: &str, names: &[&str]) -> Self {
        names
            .iter()
            .fold(self, |grant, name| grant.with(kind, Ids::One(id), Verb::Query, Some(name)))
    }

    fn with(mut self, kind: &str, ids: Ids<&str>, verb: Verb, name: Option<&str>) -> Self {
        static WARNINGS: WarningThrottle = WarningThrottle::new();

        let (selector, ids) = match ids {
            Ids::Prefix(prefix) => (Selector::Prefix(prefix), Ids::Prefix(prefix.to_owned())),
            Ids::One(id) => (Selector::Id(id), Ids::One(id.to_owned())),
        };

        // Only a warning, because `order` is a correct prefix for ids such as `order17`.
        let problem = selector
            .first()
            .err()
            .or_else(|| selector.slip())
            .or_else(|| selector.open_end());
        if let Some(problem) = problem
            && WARNINGS.is_due()
        {
            crate::log::warn!(principal = &*self.principal, kind, problem, "a grant may cover the wrong children");
        }

        self.allowed
            .push(Permission { kind: kind.to_owned(), ids, verb, name: name.map(str::to_owned) });
        self
    }

    /// The ids for which a route is allowed. Only calls and queries have a `name`.
    fn allowed_ids(&self, kind: &str, verb: Verb, name: Option<&str>) -> impl Iterator<Item = &Ids<String>> {
        let covers = move |it: &&Permission| {
            it.kind == kind && it.verb == verb && (it.name.is_none() || it.name.as_deref() == name)
        };
        self.allowed.iter().filter(covers).map(|it| &it.ids)
    }

    pub(super) fn has_all_calls_on_some_ids(&self, kind: &str) -> bool {
        self.allowed_ids(kind, Verb::Call, None)
            .any(|ids| !matches!(ids, Ids::Prefix(prefix) if prefix.is_empty()))
    }

    pub(super) fn prefixes(&self, kind: &str, verb: Verb, name: Option<&str>) -> impl Iterator<Item = &str> {
        self.allowed_ids(kind, verb, name)
            .filter_map(|ids| if let Ids::Prefix(it) = ids { Some(it.as_str()) } else { None })
    }

    /// Checks an id, or the prefix of a search.
    pub(super) fn require(&self, kind: &str, verb: Verb, name: Option<&str>, id: &str) -> Result<(), ApiError> {
        let mut prefixes = Vec::new();
        let mut singles = Vec::new();
        for ids in self.allowed_ids(kind, verb, name) {
            match ids {
                Ids::Prefix(prefix) if id.starts_with(prefix.as_str()) => return Ok(()),
                Ids::One(one) if id == one.as_str() => return Ok(()),
                Ids::Prefix(prefix) => prefixes.push(prefix),
                Ids::One(one) => singles.push(one),
            }
        }

        let hint = match (prefixes.is_empty(), singles.is_empty()) {
            (true, true) => "ask for a token that does".to_owned(),
            _ if verb == Verb::Search => format!("set `id_prefix` to one of {prefixes:?}"),
            (false, true) => format!("use an id that begins with one of {prefixes:?}"),
            (true, false) => format!("use one of the ids {singles:?}"),
            (false, false) => format!("use one of the ids {singles:?}, or one that begins with one of {prefixes:?}"),
        };

        let route = name.map_or_else(|| verb.name().to_owned(), |name| format!("{}/{name}", verb.name()));
        let message = format!("the token does not allow `{route}` on {kind} {id:?}");
        // Error `forbidden` (403): the gateway's token does not cover this child or operation
        Err(ApiError::new(StatusCode::FORBIDDEN, "forbidden", message, hint))
    }

    /// The key under which a child stores this principal's call. Stored keys outlast a release, so it must not change.
    pub(super) fn scoped_key(&self, key: &str) -> String {
        let hash = Sha256::digest(format!("{}:{}{key}", self.principal.len(), self.principal));
        format!("gateway:{}", BASE64URL_NOPAD.encode(&hash[..18]))
    }
}

/// Grants by the hash of their token, so that the time of a lookup reveals no token. Dropping one ends its streams.
type GrantTable = HashMap<[u8; 32], watch::Sender<Arc<Grant>>>;

/// The tokens that a gateway accepts. They are kept in memory, on this node alone. Clones share them.
#[derive(Clone, Default)]
pub struct Tokens(Arc<RwLock<GrantTable>>);

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

fn checked_hash(token: &str, grant: &Grant) -> Result<[u8; 32], GatewayError> {
    if token.len() >= MIN_SECRET_BYTES && token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(hash(token));
    }

    Err(GatewayError(format!(
        "the token of {:?} is not {MIN_SECRET_BYTES} or more bytes of visible ASCII: make one with `openssl rand -hex 32`",
        grant.principal
    )))
}

fn put(table: &mut GrantTable, hash: [u8; 32], grant: Grant) {
    if table.get(&hash).is_none_or(|present| **present.borrow() != grant) {
        table.insert(hash, watch::Sender::new(Arc::new(grant)));
    }
}

impl Tokens {
    /// Accepts a token. If it had another grant, its streams end.
    ///
    /// # Errors
    /// When the token has fewer than 32 bytes, or others than visible ASCII.
    pub fn insert(&self, token: impl AsRef<str>, grant: Grant) -> Result<(), GatewayError> {
        checked_hash(token.as_ref(), &grant).map(|hash| put(&mut self.table(), hash, grant))
    }

    /// Refuses a token from now on, and ends its streams.
    pub fn revoke(&self, token: impl AsRef<str>) {
        self.table().remove(&hash(token.as_ref()));
    }

    /// Accepts these tokens, and revokes all others.
    ///
    /// # Errors
    /// When a token is invalid, or occurs twice. Nothing has changed then.
    pub fn replace(&self, tokens: impl IntoIterator<Item = (impl AsRef<str>, Grant)>) -> Result<(), GatewayError> {
        let mut wanted = HashMap::new();
        for (token, grant) in tokens {
            if let Some(Grant { principal, .. }) = wanted.insert(checked_hash(token.as_ref(), &grant)?, grant) {
                return Err(GatewayError(format!("the token of {principal:?} occurs twice: list it once")));
            }
        }

        let mut table = self.table();
        table.retain(|hash, _| wanted.contains_key(hash));
        for (hash, grant) in wanted {
            put(&mut table, hash, grant);
        }

        Ok(())
    }

    fn table(&self) -> RwLockWriteGuard<'_, GrantTable> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, token: &str) -> Option<watch::Receiver<Arc<Grant>>> {
        self.0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&hash(token))
            .map(watch::Sender::subscribe)
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

type Check = Arc<dyn Fn(String) -> BoxFuture<'static, Result<Option<Grant>, BoxError>> + Send + Sync>;

async fn run_check(check: &Check, token: &str) -> Result<Option<Grant>, ApiError> {
    static WARNINGS: WarningThrottle = WarningThrottle::new();

    let checked = timeout(CHECK_TIMEOUT, check(token.to_owned())).await;
    checked.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
        if WARNINGS.is_due() {
            crate::log::warn!(
                error = process_hub_typed::ChildError::from(&*error).as_str(),
                "the gateway cannot check tokens"
            );
        }
        ApiError::unavailable("overloaded", "the token cannot be checked at the moment", "try again")
    })
}

#[derive(Default)]
pub(super) struct Access {
    pub(super) tokens: Tokens,
    pub(super) check: Option<Check>,
}

/// The source of a request's grant.
pub(super) enum GrantSource {
    Listed(watch::Receiver<Arc<Grant>>),
    Checked(Check, String),
}

impl Access {
    pub(super) async fn grant(&self, token: Option<&str>) -> Result<(Arc<Grant>, GrantSource), ApiError> {
        let hint = "send `authorization: Bearer TOKEN` with a valid token";
        let refusal = |message| ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", message, hint);
        let token = token
            .filter(|token| !token.is_empty())
            .ok_or_else(|| refusal("the request has no token"))?;
        if let Some(listed) = self.tokens.get(token) {
            let grant = listed.borrow().clone();
            return Ok((grant, GrantSource::Listed(listed)));
        }

        let unknown = || refusal("the token is unknown, or was revoked");
        let check = self.check.clone().ok_or_else(unknown)?;
        let grant = run_check(&check, token).await?.ok_or_else(unknown)?;
        Ok((Arc::new(grant), GrantSource::Checked(check, token.to_owned())))
    }
}

impl GrantSource {
    /// Completes once the token no longer has this grant.
    pub(super) async fn revoked(self, grant: Arc<Grant>, recheck: Duration) {
        match self {
            Self::Listed(mut listed) => drop(listed.changed().await),
            Self::Checked(check, token) => loop {
                sleep(recheck).await;
                if run_check(&check, &token).await.ok().flatten().as_ref() != Some(&*grant) {
                    break;
                }
            },
        }
    }
}
