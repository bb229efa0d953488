//! The classes of PostgreSQL's errors, and their remedies.

use std::error::Error;
use std::fmt::Display;

use tokio_postgres::error::{DbError, SqlState};

use crate::store::{StoreError, StoreTrouble};

/// A failed request.
#[derive(Clone)]
pub(super) struct Failure {
    pub(super) error: StoreError,
    /// The server's code, if the error came from the server.
    pub(super) code: Option<SqlState>,
}

impl Failure {
    /// A failure that the server called `name` did not report itself.
    pub(super) fn new(trouble: StoreTrouble, name: &str, problem: impl Display) -> Self {
        StoreError::new(trouble, format!("{name}: {problem}")).into()
    }

    /// Classifies an error of the server called `name`.
    pub(super) fn of(name: &str, error: &tokio_postgres::Error) -> Self {
        let (trouble, text) = error.as_db_error().map_or_else(|| of_driver(error), of_server);
        let failure = Self { code: error.code().cloned(), ..Self::new(trouble, name, text) };
        match error.code().map(SqlState::code) {
            Some("55P03") => failure.worded("is locked", "find the transaction in `pg_locks`, and end it"),
            Some("53300") => failure.worded(
                "has no free connection",
                "lower the nodes' `pool_max_conns`, raise the server's `max_connections`, or use a pooler",
            ),
            Some("28P01") => failure.worded("rejects the password", "give this node the current credentials"),
            _ => failure,
        }
    }

    /// Names the problem and its remedy more precisely than the error's class does.
    pub(super) fn worded(mut self, problem: &'static str, remedy: &'static str) -> Self {
        self.error.words = (problem, remedy);
        self
    }

    /// Whether the request gave up waiting for a lock. It has then changed nothing.
    pub(super) fn is_lock(&self) -> bool {
        self.code == Some(SqlState::LOCK_NOT_AVAILABLE)
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self { error, code: None }
    }
}

impl From<Failure> for StoreError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

/// PgBouncer gives all of its errors one code. Those with these words do not pass by themselves.
const POOLER_REFUSALS: [&str; 6] = [
    "authentication failed",
    "no such database",
    "no such user",
    "unsupported startup parameter",
    "SSL required",
    "statement pooling",
];

fn of_server(error: &DbError) -> (StoreTrouble, String) {
    let text = error.message();
    let (trouble, hint) = match error.code().code() {
        "53100" => (StoreTrouble::Full, ""),
        "25006" => (StoreTrouble::ReadOnly, ""),
        "55P03" => (StoreTrouble::Unreachable, "; another transaction holds a lock"),
        "22P05" => (StoreTrouble::Misconfigured, "; move the store to a database with the encoding UTF8"),
        // A table or a column is missing, or the data are corrupt.
        "42P01" | "42703" | "XX001" | "XX002" => (StoreTrouble::Damaged, ""),
        "08P01" if POOLER_REFUSALS.iter().any(|words| text.contains(words)) => (StoreTrouble::Misconfigured, ""),
        // A feature is missing, a value or the login is rejected, the database or schema is unknown, or a privilege is
        // missing.
        code if ["0A", "22", "28", "3D", "3F", "42"].iter().any(|class| code.starts_with(class)) => {
            (StoreTrouble::Misconfigured, "")
        }
        _ => (StoreTrouble::Unreachable, ""),
    };

    (trouble, format!("{text}{hint}"))
}

/// Matches on the text, because the driver does not expose the kind of an error that did not come from the server.
fn of_driver(error: &tokio_postgres::Error) -> (StoreTrouble, String) {
    let text = error
        .source()
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    let has = |words: &[&str]| words.iter().any(|words| text.contains(words));
    let hint = if has(&["does not support TLS"]) {
        "; turn on the server's `ssl`, or add `sslmode=disable` on a network that you trust"
    } else if has(&["NotValidForName", "not valid for name"]) {
        "; use the certificate's name as `host`, or check only its authority with `sslmode=verify-ca` and `sslrootcert`"
    } else if has(&["UnsupportedCertVersion"]) {
        "; issue the server's certificate again with a subjectAltName, or put that certificate itself into `sslrootcert`"
    } else if has(&["Expired", "expired", "NotValidYet", "not valid yet"]) {
        "; renew the server's certificate, or correct this machine's clock"
    } else if has(&["invalid peer certificate"]) {
        "; `sslrootcert=FILE` must name the server's authority, and `sslmode=no-verify` encrypts without checking it"
    } else if has(&["received fatal alert"]) {
        "; check `sslcert` and `sslkey`, and the server's versions of TLS"
    } else if has(&["invalid configuration", "authentication error", "peer is incompatible", "invalid dns name"]) {
        ""
    } else {
        return (StoreTrouble::Unreachable, text);
    };

    (StoreTrouble::Misconfigured, text + hint)
}
