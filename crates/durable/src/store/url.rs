//! Chooses a store by its URL.

use super::{AnyStore, StoreError, StoreTrouble};

const FORMS: &str = "write `sqlite:FILE`, `postgres://USER:PASSWORD@HOST/DATABASE` or `s3://BUCKET/PREFIX`";

impl AnyStore {
    /// The store at `sqlite:FILE`, `postgres://…` or `s3://…`. It connects when a hub starts.
    /// `sqlite:FILE?one_machine` stands for `Sqlite::one_machine`, and `key=value` pairs name a PostgreSQL server.
    ///
    /// # Errors
    /// When the URL is invalid, or its store's feature is off. The error does not quote the URL, which may have a
    /// password.
    pub fn from_url(url: &str) -> Result<Self, StoreError> {
        let text = url.to_owned();
        Self::from_rotating_url(url, move || Some(text.clone()))
    }

    /// Like [`AnyStore::from_url`], for a URL whose password changes. PostgreSQL calls `latest` before each new
    /// connection, on a thread that may block. It keeps the last URL if the result is `None` or invalid.
    ///
    /// # Errors
    /// The same as for `from_url`.
    #[cfg_attr(not(feature = "postgres"), expect(unused_variables))]
    pub fn from_rotating_url(
        url: &str,
        latest: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Result<Self, StoreError> {
        let feature = match url.split_once(':') {
            _ if url.split_once('=').is_some_and(|(name, _)| is_name(name.trim())) => "postgres",
            Some(("postgres" | "postgresql", _)) => "postgres",
            Some((scheme @ ("sqlite" | "s3"), _)) => scheme,
            _ => return Err(bad_url(format!("its scheme is unknown; {FORMS}"))),
        };

        match feature {
            #[cfg(feature = "sqlite")]
            "sqlite" => sqlite(&url["sqlite:".len()..]).map(Self::new),
            #[cfg(feature = "postgres")]
            "postgres" => super::Postgres::rereading(url, std::sync::Arc::new(latest)).map(Self::new),
            #[cfg(feature = "s3")]
            "s3" => super::S3::new(url).map(Self::new),
            _ => Err(bad_url(format!("it needs a program that was built with the feature `{feature}`; {FORMS}"))),
        }
    }
}

/// Whether `text` looks like the name of an option, and so is unlikely to be a piece of a password.
fn is_name(text: &str) -> bool {
    (1..=40).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphabetic() || b"_-.".contains(&byte))
}

/// The error for an option that the store does not have.
#[cfg(any(feature = "postgres", feature = "s3"))]
pub(super) fn unsupported(name: &str) -> StoreError {
    match is_name(name) {
        true => bad_url(format!("the option `{name}` is not supported")),
        false => bad_url("the name of an option is malformed"),
    }
}

pub(super) fn bad_url(problem: impl std::fmt::Display) -> StoreError {
    StoreError::new(StoreTrouble::Misconfigured, format!("the URL is invalid: {problem}"))
}

#[cfg(feature = "sqlite")]
fn sqlite(rest: &str) -> Result<super::Sqlite, StoreError> {
    let (path, option) = rest.split_once('?').map_or((rest, None), |(path, option)| (path, Some(option)));
    match (path.strip_prefix("//").unwrap_or(path), option) {
        ("" | ":memory:", _) => Err(bad_url("SQLite needs a file; write `sqlite:FILE`")),
        // These would silently open a new, empty file.
        (path, _) if path.trim() != path || path.contains(" #") || path.contains("\t#") => Err(bad_url(
            "the name of the SQLite file has a space at one end, or a comment; write only `sqlite:FILE`",
        )),
        (path, None) => Ok(super::Sqlite::open(path)),
        (path, Some("one_machine")) => Ok(super::Sqlite::open(path).one_machine()),
        _ => Err(bad_url("the only option of SQLite is `?one_machine`")),
    }
}

/// Decodes a part of a URL.
#[cfg(any(feature = "postgres", feature = "s3"))]
pub(super) fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}
