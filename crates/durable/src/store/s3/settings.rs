//! The client's settings, from the URL and the `AWS_` variables.

use std::env;
use std::time::Duration;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::path::Path;

use super::connector;
use crate::store::url::{bad_url, decoded, unsupported};
use crate::store::{StoreError, StoreTrouble};

/// Returns the client, the store's name in messages, and the prefix of all object names.
pub(super) fn parse(url: &str) -> Result<(AmazonS3, String, String), StoreError> {
    let rest = url.strip_prefix("s3://").ok_or_else(|| bad_url("write `s3://BUCKET/PREFIX`"))?;
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    if place.contains(['@', ':']) {
        return Err(bad_url(
            "give the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and a server in `?endpoint=URL`",
        ));
    }

    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    if !is_label(bucket) {
        return Err(bad_url("it names no valid bucket; write `s3://BUCKET/PREFIX`"));
    }

    let prefix = Path::from_url_path(prefix)
        .map_err(|_| bad_url("its prefix is no valid path"))?
        .to_string();

    // Keep the client's retries short, because the hub retries requests itself and knows their deadlines.
    let retry = RetryConfig { max_retries: 1, retry_timeout: Duration::from_secs(2), ..RetryConfig::default() };
    let builder = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retry);

    // A bulk deletion hides the status of its failures.
    let mut builder = builder.with_disable_bulk_delete(true);
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
        let setting = match name.parse().map_err(|_| unsupported(name))? {
            // The client prefers this setting, which the environment may have too.
            Setting::Endpoint => Setting::S3Endpoint,
            setting => setting,
        };
        let value = decoded(value);
        if value.starts_with("http://") {
            builder = builder.with_allow_http(true);
        }
        builder = builder.with_config(setting, value);
    }

    let name = format!("S3 at {place}");
    let builder = checked(builder)
        .map_err(|problem| StoreError::new(StoreTrouble::Misconfigured, format!("{name}: {problem}")))?;
    let builder = connector::with_provider(builder)?;
    Ok((builder.build().map_err(bad_url)?, name, if prefix.is_empty() { prefix } else { prefix + "/" }))
}

fn is_label(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// Refuses the settings that would make the client panic at its first request, or use another account.
fn checked(builder: AmazonS3Builder) -> Result<AmazonS3Builder, &'static str> {
    let get = |setting| builder.get_config_value(&setting);
    if get(Setting::Region).is_some_and(|region| !is_label(&region)) {
        return Err("its region is malformed");
    }

    let mut in_headers = [Setting::AccessKeyId, Setting::Token].into_iter().filter_map(get);
    if in_headers.any(|text| text.contains(char::is_control)) {
        return Err("its access key or session token contains a line break");
    }

    let sources = [
        Setting::AccessKeyId,
        Setting::WebIdentityTokenFile,
        Setting::ContainerCredentialsRelativeUri,
        Setting::ContainerCredentialsFullUri,
    ];

    if env::var_os("AWS_PROFILE").is_some_and(|name| !name.is_empty()) && sources.map(get).iter().all(Option::is_none) {
        return Err(
            "AWS_PROFILE is not supported; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or unset it to use \
                    the machine's role",
        );
    }

    let Some(endpoint) = get(Setting::S3Endpoint).or_else(|| get(Setting::Endpoint)) else { return Ok(builder) };
    let is_plain = endpoint
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && !b"\"<>`?#@".contains(&byte));
    let scheme_and_rest = endpoint
        .split_once("://")
        .filter(|_| is_plain && reqwest::Url::parse(&endpoint).is_ok());
    match scheme_and_rest {
        Some(("http", _)) => Ok(builder.with_allow_http(true)),
        Some(("https", _)) => Ok(builder),
        _ => Err("write its endpoint as `https://HOST:PORT` or `http://HOST:PORT`"),
    }
}
