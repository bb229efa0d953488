//! Chooses a store by its URL.

use super::{AnyStore, StoreError, StoreTrouble};

const FORMS: &str = "write `sqlite:FILE`, `postgres://USER:PASSWORD@HOST/DATABASE` or `s3://BUCKET/PREFIX`";

impl AnyStore {
    /// The store at `sqlite:FILE`, `postgres://…` or `s3://…`. It connects when a hub starts.
    /// `sqlite:FILE?one_machine` stands for `Sqlite::one_machine`.
    ///
    /// # Errors
    /// When the URL is invalid, or its store's feature is off. The error does not quote the URL, which may have a
    /// password.
    pub fn from_url(url: &str) -> Result<Self, StoreError> {
        let feature = match url.split_once(':') {
            #[cfg(feature = "sqlite")]
            Some(("sqlite", path)) => return sqlite(path).map(Self::new),
            #[cfg(feature = "postgres")]
            Some(("postgres" | "postgresql", _)) => return super::Postgres::new(url).map(Self::new),
            #[cfg(feature = "s3")]
            Some(("s3", _)) => return super::S3::new(url).map(Self::new),
            other => other
                .and_then(|(scheme, _)| ["sqlite", "postgres", "s3"].into_iter().find(|name| scheme.starts_with(name))),
        };
        Err(bad_url(match feature {
            Some(feature) => format!("it needs a program that was built with the feature `{feature}`; {FORMS}"),
            None => format!("its scheme is unknown; {FORMS}"),
        }))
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
