//! S3, on the server that `.ci/servers` starts.

mod proxy;

use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStoreExt;
use object_store::aws::AmazonS3Builder;
use object_store::client::{HttpClient, HttpConnector};
use process_hub_durable::store::{S3, StoreId, conformance};
use process_hub_durable::{DurableHub, StateStore};

use self::proxy::Proxy;
use crate::support::{Items, add, cart, refusal, server, start, survives_a_crash, until};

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
async fn a_versioned_bucket_conforms() {
    let Some(url) = prefix("versioned") else { return };
    let bucket = format!("{}/versioned", url.split_once("endpoint=").unwrap().1);
    let login = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
        .map(|name| std::env::var(name).unwrap())
        .join(":");
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    for (target, body) in [(bucket.clone(), ""), (format!("{bucket}?versioning="), enabled)] {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &login]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-X", "PUT", "--data", body, &target]);
        assert!(curl.status().unwrap().success(), "{target}");
    }

    let url = url.replacen("s3://test", "s3://versioned", 1);
    conformance::run(|| S3::new(&url).unwrap()).await.unwrap();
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

#[tokio::test]
async fn an_existing_store_is_tested_at_each_start() {
    let Some(url) = prefix("tested") else { return };
    start(S3::new(&url).unwrap()).await.0.shutdown().await;

    let proxy = Proxy::before(&url);
    for (fault, words) in [
        (("DELETE", 403, "AccessDenied"), "s3:DeleteObject"),
        (("PUT", 403, "AccessDenied"), "s3:PutObject"),
        (("GET /test?", 403, "AccessDenied"), "s3:ListBucket"),
        (("", 301, "PermanentRedirect"), "`?region=NAME`"),
        (("", 400, "ExpiredToken"), "ExpiredToken"),
    ] {
        proxy.state.lock().unwrap().refusal = Some(fault);
        let text = refusal(S3::new(&proxy.url).unwrap()).await;
        assert!(text.contains(words), "{text}");
    }

    *proxy.state.lock().unwrap() = proxy::State { ignores_conditions: true, ..Default::default() };
    assert!(
        refusal(S3::new(&proxy.url).unwrap())
            .await
            .contains("it lacks conditional writes")
    );

    proxy.state.lock().unwrap().refusal = Some(("", 503, "SlowDown"));
    start(S3::new(&proxy.url).unwrap()).await;
}

#[tokio::test]
async fn a_permission_that_is_withdrawn_fails_the_probe() {
    let Some(url) = prefix("withdrawn") else { return };
    let proxy = Proxy::before(&url);
    let (_node, hub) = start(S3::new(&proxy.url).unwrap()).await;
    proxy.state.lock().unwrap().refusal = Some(("DELETE", 403, "AccessDenied"));
    cart(&hub, "c").ask(add("milk")).await.unwrap();

    let failure = || hub.durables().store_failure().map(|error| error.to_string());
    until("the probe fails", async || failure().is_some_and(|text| text.contains("s3:DeleteObject"))).await;
    proxy.state.lock().unwrap().refusal = None;
    until("the probe succeeds", async || failure().is_none()).await;
}

#[tokio::test]
async fn a_query_does_not_download_an_unchanged_record() {
    let Some(url) = prefix("unchanged") else { return };
    let proxy = Proxy::before(&url);
    let (_node, hub) = start(S3::new(&proxy.url).unwrap()).await;
    cart(&hub, "c").ask(add(&"x".repeat(110_000))).await.unwrap();

    for _ in 0..10 {
        assert_eq!(cart(&hub, "c").read(Items).await.unwrap().len(), 1);
    }

    let bytes = proxy.state.lock().unwrap().answered_bytes;
    assert!(bytes < 110_000, "{bytes}");
}

#[tokio::test]
async fn a_listing_does_not_read_the_placeholders_of_removed_children() {
    let Some(url) = prefix("placeholders") else { return };
    let proxy = Proxy::before(&url);
    let (_node, hub) = start(S3::new(&proxy.url).unwrap()).await;
    for id in ["a", "z"] {
        cart(&hub, id).ask(add("tea")).await.unwrap();
    }

    let (prefix, endpoint) = url.strip_prefix("s3://test/").unwrap().split_once("?endpoint=").unwrap();
    let bucket = AmazonS3Builder::from_env()
        .with_bucket_name("test")
        .with_endpoint(endpoint)
        .with_http_connector(PlainHttp)
        .with_allow_http(true);
    let bucket = &bucket.build().unwrap();
    let plant = |number| async move {
        let id = data_encoding::HEXLOWER.encode(format!("m{number}").as_bytes());
        let name = format!("{prefix}/children/shop-cart-ccd4773f0d3f3974/{id}.r");
        bucket
            .put(&name.into(), [&[2][..], &[0xff; 56]].concat().into())
            .await
            .map(drop)
    };

    stream::iter(0..1_100)
        .map(plant)
        .buffer_unordered(8)
        .try_collect::<()>()
        .await
        .unwrap();

    proxy.state.lock().unwrap().requests = 0;
    assert_eq!(hub.durables().list("cart", None, 9).await.unwrap(), ["a", "z"].map(|id| id.parse().unwrap()));
    let requests = proxy.state.lock().unwrap().requests;
    assert!(requests < 20, "{requests}");
}

/// The default client needs a provider of rustls for the whole process, and the store's tests must run without one.
#[derive(Debug)]
struct PlainHttp;

impl HttpConnector for PlainHttp {
    fn connect(&self, _: &object_store::ClientOptions) -> object_store::Result<HttpClient> {
        use tokio_rustls::rustls::{ClientConfig, RootCertStore};

        let tls = ClientConfig::builder_with_provider(process_hub_tls::provider().unwrap());
        let tls = tls.with_safe_default_protocol_versions().unwrap();
        let tls = tls.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        Ok(HttpClient::new(reqwest::Client::builder().tls_backend_preconfigured(tls).build().unwrap()))
    }
}

/// The test runs itself again for each environment, and then only opens the store in `TEST_OPEN_STORE`.
#[tokio::test]
async fn the_url_and_the_environment_are_checked() {
    if let Ok(url) = std::env::var("TEST_OPEN_STORE") {
        return println!("{:?}", async { S3::new(&url)?.open("shop", StoreId(1)).await }.await);
    }

    let Some(url) = prefix("environment") else { return };
    let (bare, endpoint) = url.split_once("?endpoint=").unwrap();
    let other = Proxy::before(&url);
    let other_endpoint = other.url.split_once("?endpoint=").unwrap().1;
    for (url, variables, words) in [
        (bare, vec![("AWS_ENDPOINT_URL", endpoint)], "Ok(StoreId"),
        (&url, vec![("AWS_ENDPOINT_URL_S3", other_endpoint), ("AWS_PROFILE", "unused")], "Ok(StoreId"),
        (&url.replace("http://", ""), vec![], "write its endpoint as"),
        (&url.replace("http://", "https://"), vec![], "the store cannot be used"),
        (&url, vec![("AWS_SESSION_TOKEN", "pasted\n")], "a line break"),
        // If the profile were ignored, the client would ask for the machine's role: send that to the proxy.
        (
            &url,
            vec![("AWS_PROFILE", "shop"), ("AWS_METADATA_ENDPOINT", other_endpoint)],
            "AWS_PROFILE is not supported",
        ),
    ] {
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", "s3::the_url_and_the_environment_are_checked", "--nocapture"]);
        if words.contains("AWS_PROFILE") {
            test.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY");
        }

        let output =
            String::from_utf8(test.env("TEST_OPEN_STORE", url).envs(variables).output().unwrap().stdout).unwrap();
        assert!(output.contains(words), "{url}: {output}");
    }
    assert_eq!(other.state.lock().unwrap().requests, 0);
}
