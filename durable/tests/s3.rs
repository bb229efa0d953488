//! S3, on the server that `.ci/servers` starts.

use std::time::{SystemTime, UNIX_EPOCH};

use process_hub_durable::store::{S3, conformance};

use crate::support::{refusal, server, survives_a_crash};

/// The URL of an unused prefix.
fn prefix(name: &str) -> Option<String> {
    let unique = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
    Some(server("TEST_S3", "S3")?.replacen('?', &format!("/{name}/{unique}?"), 1))
}

#[tokio::test]
async fn conforms() {
    let Some(url) = prefix("conformance") else { return };
    conformance::run(|| S3::new(&url).unwrap()).await.unwrap();
}

#[tokio::test]
async fn everything_survives_a_crash() {
    let Some(url) = prefix("crash") else { return };
    survives_a_crash(|| S3::new(&url).unwrap()).await;
}

#[tokio::test]
async fn unfit_buckets_fail_the_start() {
    let Some(url) = prefix("unfit") else { return };
    for (url, words) in [
        (url.replacen("s3://", "s3://missing-", 1), "NoSuchBucket"),
        (format!("{url}&secret_access_key=not-the-secret"), "SignatureDoesNotMatch"),
    ] {
        let text = refusal(S3::new(&url).unwrap()).await;
        assert!(text.contains(words) && !text.contains("not-the-secret"), "{text}");
    }
}
