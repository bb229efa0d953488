//! Requests for the objects under one prefix of an S3 bucket, and the classification of their errors.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{Error, GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode, RetryConfig, UpdateVersion};
use tokio_rustls::rustls;

use crate::store::url::{bad_url, decoded};
use crate::store::{StoreError, StoreTrouble};

/// How many times a conditional write is resent immediately after an error such as a closed connection.
const RESENDS: usize = 3;

/// An ETag: the server's identifier for one version of an object's content.
pub(super) type Tag = String;

pub(super) struct Bucket {
    /// The bucket's name in messages. It contains no secret.
    pub(super) name: String,
    client: AmazonS3,
    /// The prefix of all object names. It is either empty or ends with a slash.
    prefix: String,
}

impl Bucket {
    pub(super) fn new(url: &str) -> Result<Self, StoreError> {
        let rest = url.strip_prefix("s3://").ok_or_else(|| bad_url("write `s3://BUCKET/PREFIX`"))?;
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        if place.contains(['@', ':']) {
            return Err(bad_url(
                "give the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and a server in `?endpoint=URL`",
            ));
        }
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        if bucket.is_empty() {
            return Err(bad_url("it names no bucket; write `s3://BUCKET/PREFIX`"));
        }
        let prefix = Path::from_url_path(prefix).map_err(|_| bad_url("its prefix is no valid path"))?.to_string();
        // Keep the client's retries short, because the hub retries requests itself and knows their deadlines.
        let retry = RetryConfig { max_retries: 1, retry_timeout: Duration::from_secs(2), ..RetryConfig::default() };
        let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retry);
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, "true"));
            let key =
                key.parse().map_err(|_| bad_url("an option is unknown; the usual ones are `endpoint` and `region`"))?;
            let value = decoded(value);
            if value.starts_with("http://") {
                builder = builder.with_allow_http(true);
            }
            builder = builder.with_config(key, value);
        }
        // The HTTP client uses the process's default TLS crypto provider. Installing one fails if the program has
        // already chosen a provider, which is then used.
        #[allow(deprecated, reason = "the one that has post-quantum key exchange takes a minute of C to build")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (name, prefix) = (format!("S3 at {place}"), if prefix.is_empty() { prefix } else { prefix + "/" });
        Ok(Self { client: builder.build().map_err(bad_url)?, name, prefix })
    }

    fn path(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(bad_url)
    }

    /// An object, or its first `len` bytes. `None` if it does not exist.
    pub(super) async fn get(&self, name: &str, len: usize) -> Result<Option<(Tag, Bytes)>, StoreError> {
        let options = GetOptions { range: Some(GetRange::Bounded(0..len as u64)), ..GetOptions::default() };
        match self.client.get_opts(&self.path(name)?, options).await {
            Ok(found) => {
                let tag = found.meta.e_tag.clone().ok_or_else(|| self.unfit("it gives no ETag"))?;
                Ok(Some((tag, found.bytes().await.map_err(|error| self.error(&error))?)))
            }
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
        let put = || self.client.put_opts(&path, bytes.clone().into(), mode.clone().into());
        let mut written = put().await;
        // Some servers close the connection after a conflict, and the client does not retry a conditional write on a
        // new connection. So retry here.
        for _ in 0..RESENDS {
            if matches!(written, Err(Error::Generic { .. })) {
                written = put().await;
            }
        }
        match written {
            Ok(written) => written.e_tag.map(Some).ok_or_else(|| self.unfit("it gives no ETag")),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(None),
            Err(error) => Err(self.error(&error)),
        }
    }

    pub(super) async fn put_empty(&self, name: &str) -> Result<(), StoreError> {
        self.client.put(&self.path(name)?, Bytes::new().into()).await.map(drop).map_err(|error| self.error(&error))
    }

    /// Deletes an object that is no longer needed. Errors are ignored, because a leftover object only wastes space.
    pub(super) async fn discard(&self, name: &str) {
        if let Ok(path) = self.path(name) {
            let _ = self.client.delete(&path).await;
        }
    }

    /// Lists the object names in `folder` that sort after `after`. They come in order, with the folder prefix removed.
    pub(super) fn list(
        &self,
        folder: &str,
        after: Option<String>,
    ) -> Result<impl Stream<Item = Result<String, StoreError>> + Send + use<'_>, StoreError> {
        let folder = self.path(folder)?;
        let objects = match after {
            Some(after) => self.client.list_with_offset(Some(&folder), &self.path(&after)?),
            None => self.client.list(Some(&folder)),
        };
        let mut last = String::new();
        Ok(objects.map(move |object| {
            let name = object.map_err(|error| self.error(&error))?.location.to_string();
            if name < std::mem::replace(&mut last, name.clone()) {
                return Err(self.unfit("it does not list names in order, as a directory bucket does not"));
            }
            Ok(name.get(folder.as_ref().len() + 1..).unwrap_or_default().to_owned())
        }))
    }

    /// The error for a server that lacks a required feature.
    pub(super) fn unfit(&self, problem: &str) -> StoreError {
        StoreError::new(StoreTrouble::Misconfigured, format!("{}: {problem}", self.name))
    }

    fn error(&self, error: &Error) -> StoreError {
        // The error text quotes the server's response, which may contain the access key. Keep only the response's error
        // code.
        let text = error.to_string();
        let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map(|(code, _)| code);
        let trouble = match (error, code) {
            (_, Some("XMinioStorageFull" | "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded")) => StoreTrouble::Full,
            (Error::PermissionDenied { .. } | Error::Unauthenticated { .. } | Error::NotFound { .. }, _)
            | (Error::NotImplemented { .. } | Error::NotSupported { .. }, _)
            | (
                _,
                Some("NotImplemented" | "PermanentRedirect" | "AuthorizationHeaderMalformed" | "InvalidBucketName"),
            ) => StoreTrouble::Misconfigured,
            _ => StoreTrouble::Unreachable,
        };
        StoreError::new(trouble, format!("{}: {}", self.name, code.unwrap_or(&text)))
    }
}
