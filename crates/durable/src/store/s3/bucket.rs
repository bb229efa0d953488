//! Requests for the objects under one prefix of an S3 bucket, and the classification of their errors.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};

use super::settings;
use crate::store::url::bad_url;
use crate::store::{StoreError, StoreTrouble};

/// How many times a write or a deletion is resent immediately after an error such as a closed connection.
const RESENDS: usize = 3;

/// The words of errors that do not pass by themselves.
const PERMANENT: [&str; 8] = [
    "status code: 301",
    "status code: 400",
    "status code: 403",
    "status code: 404",
    "status code: 405",
    "status code: 501",
    "invalid peer certificate",
    "received corrupt message",
];

/// An ETag: the server's identifier for one version of an object's content.
pub(super) type Tag = String;

pub(super) struct Bucket {
    /// The bucket's name in messages. It contains no secret.
    pub(super) name: String,
    client: AmazonS3,
    /// The prefix of all object names. It is either empty or ends with a slash.
    prefix: String,
    /// Whether the permissions must be tested: at the start, and after a deletion was refused.
    pub(super) is_untested: AtomicBool,
    /// Whether a write has shown that the bucket keeps old versions.
    is_versioned: AtomicBool,
}

impl Bucket {
    pub(super) fn new(url: &str) -> Result<Self, StoreError> {
        let (client, name, prefix) = settings::parse(url)?;
        Ok(Self {
            name,
            client,
            prefix,
            is_untested: AtomicBool::new(true),
            is_versioned: AtomicBool::new(false),
        })
    }

    fn path(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(bad_url)
    }

    /// An object, or its first `len` bytes. `None` if it does not exist.
    pub(super) async fn get(&self, name: &str, len: usize) -> Result<Option<(Tag, Bytes)>, StoreError> {
        self.get_unless(name, len, None).await
    }

    /// Like [`Bucket::get`], but returns no bytes if the object still has the tag `known`.
    pub(super) async fn get_unless(
        &self,
        name: &str,
        len: usize,
        known: Option<Tag>,
    ) -> Result<Option<(Tag, Bytes)>, StoreError> {
        let range = Some(GetRange::Bounded(0..len as u64));
        let options = GetOptions { range, if_none_match: known.clone(), ..GetOptions::default() };
        match self.client.get_opts(&self.path(name)?, options).await {
            Ok(found) => {
                let tag = found.meta.e_tag.clone().ok_or_else(|| self.unfit("it gives no ETag"))?;
                Ok(Some((tag, found.bytes().await.map_err(|error| self.error(&error))?)))
            }
            Err(Error::NotModified { .. }) if known.is_some() => Ok(known.map(|tag| (tag, Bytes::new()))),
            Err(error @ Error::NotFound { .. }) if !error.to_string().contains("NoSuchBucket") => Ok(None),
            Err(error) => Err(self.error(&error)),
        }
    }

    /// Writes an object if it has the tag `expected` or, with `None`, if it does not exist. Returns its new tag, or
    /// `None` on a conflict. An earlier attempt of the same write may be the cause of that conflict.
    pub(super) async fn put_if(
        &self,
        name: &str,
        expected: Option<Tag>,
        bytes: Bytes,
    ) -> Result<Option<Tag>, StoreError> {
        let mode =
            expected.map_or(PutMode::Create, |tag| PutMode::Update(UpdateVersion { e_tag: Some(tag), version: None }));
        let path = self.path(name)?;
        match resend(|| self.client.put_opts(&path, bytes.clone().into(), mode.clone().into())).await {
            Ok(written) => {
                // A bucket whose versioning is suspended calls each version "null".
                if written.version.is_some_and(|id| id != "null") && !self.is_versioned.swap(true, Ordering::Relaxed) {
                    crate::log::warn!(
                        store = self.name,
                        "the bucket keeps and bills an old version for each call: turn versioning off, or let old versions expire"
                    );
                }

                written.e_tag.map(Some).ok_or_else(|| self.unfit("it gives no ETag"))
            }
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(None),
            Err(error) => Err(self.error(&error)),
        }
    }

    pub(super) async fn put_empty(&self, name: &str) -> Result<(), StoreError> {
        self.client
            .put(&self.path(name)?, Bytes::new().into())
            .await
            .map(drop)
            .map_err(|error| self.error(&error))
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let path = self.path(name)?;
        match resend(|| self.client.delete(&path)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.error(&error)),
        }
    }

    /// Deletes a marker that is no longer needed. If that fails, a later scan tries again. Markers that can never be
    /// deleted would slow every scan, so a refusal makes the next probe test the permissions.
    pub(super) async fn discard(&self, name: &str) {
        if self
            .delete(name)
            .await
            .is_err_and(|error| error.trouble() != StoreTrouble::Unreachable)
        {
            self.is_untested.store(true, Ordering::Relaxed);
        }
    }

    /// Lists the names and sizes of the objects in `folder` that sort after `after`. They come in order, with the
    /// folder prefix removed.
    pub(super) fn list(
        &self,
        folder: &str,
        after: Option<String>,
    ) -> Result<impl Stream<Item = Result<(String, u64), StoreError>> + Send + use<'_>, StoreError> {
        let folder = self.path(folder)?;
        let objects = match after {
            Some(after) => self.client.list_with_offset(Some(&folder), &self.path(&after)?),
            None => self.client.list(Some(&folder)),
        };
        let mut last = String::new();
        Ok(objects.map(move |object| {
            let object = object.map_err(|error| self.error(&error))?;
            let name = object.location.to_string();
            if name < std::mem::replace(&mut last, name.clone()) {
                return Err(self.unfit("it does not list names in order, as a directory bucket does not"));
            }
            Ok((name.get(folder.as_ref().len() + 1..).unwrap_or_default().to_owned(), object.size))
        }))
    }

    /// The names of the folders directly in `folder`.
    pub(super) async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let found = self
            .client
            .list_with_delimiter(Some(&self.path(folder)?))
            .await
            .map_err(|error| self.error(&error))?;

        Ok(found
            .common_prefixes
            .iter()
            .filter_map(Path::filename)
            .map(str::to_owned)
            .collect())
    }

    /// The error for a server that lacks a required feature.
    pub(super) fn unfit(&self, problem: &str) -> StoreError {
        StoreError::new(StoreTrouble::Misconfigured, format!("{}: {problem}", self.name))
    }

    fn error(&self, error: &Error) -> StoreError {
        // The error text quotes the server's response, which may contain the access key. Keep only the response's error
        // code.
        let text = error.to_string();
        let code = text
            .split_once("<Code>")
            .and_then(|(_, rest)| rest.split_once('<'))
            .map(|(code, _)| code);
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
        let cause = causes.last().map(ToString::to_string).unwrap_or_default();

        // The client exposes neither the status nor the kind of these errors, so match on their text.
        let has = |words: &str| text.contains(words) || cause.contains(words);
        let (trouble, hint) = match (error, code) {
            (_, Some("XMinioStorageFull" | "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded")) => {
                (StoreTrouble::Full, "")
            }
            (_, Some("RequestTimeout" | "IncompleteBody" | "BadDigest" | "KMS.ThrottlingException")) => {
                (StoreTrouble::Unreachable, "")
            }
            (_, Some("AccessDenied")) => (
                StoreTrouble::Misconfigured,
                "; the store needs s3:GetObject, s3:PutObject, s3:DeleteObject and s3:ListBucket",
            ),
            _ if has("redirect without LOCATION") || has("AuthorizationHeaderMalformed") => {
                (StoreTrouble::Misconfigured, "; name the bucket's region with `?region=NAME`")
            }
            (Error::PermissionDenied { .. } | Error::Unauthenticated { .. } | Error::NotFound { .. }, _)
            | (Error::NotImplemented { .. } | Error::NotSupported { .. }, _) => (StoreTrouble::Misconfigured, ""),
            _ if PERMANENT.into_iter().any(has) => (StoreTrouble::Misconfigured, ""),
            _ => (StoreTrouble::Unreachable, ""),
        };

        let problem = match code {
            Some(code) => code.to_owned(),
            None if text.contains(&cause) => text.clone(),
            None => format!("{text}: {cause}"),
        };
        StoreError::new(trouble, format!("{}: {problem}{hint}", self.name))
    }
}

/// Some servers close the connection after a conflict, and the client does not retry a conditional write or a deletion
/// on a new connection. So retry here.
async fn resend<T, F: Future<Output = Result<T, Error>>>(request: impl Fn() -> F) -> Result<T, Error> {
    for _ in 0..RESENDS {
        match request().await {
            Err(Error::Generic { .. }) => {}
            answer => return answer,
        }
    }

    request().await
}
