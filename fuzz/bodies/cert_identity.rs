//! Fuzzes certificate identities. Parsing a certificate or an identity never panics. A parsed identity prints with
//! URI-safe characters only, and parses back to the same value.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use process_hub_core::id::NodeId;
use process_hub_tcp::Identity;

/// Tries `bytes` as a certificate, as an identity URI, and as a `cluster/node` pair.
pub fn run(bytes: &[u8]) {
    for identity in Identity::of_certificate(bytes).unwrap_or_default() {
        check(&identity);
    }

    let text = String::from_utf8_lossy(bytes);
    if let Ok(identity) = text.parse() {
        check(&identity);
    }

    let (cluster, node) = text.split_once('/').unwrap_or(("c", &text));
    if let Ok(node) = NodeId::new(node)
        && !cluster.is_empty()
    {
        check(&Identity { cluster: cluster.into(), node });
    }
}

fn check(identity: &Identity) {
    let printed = identity.to_string();
    assert_eq!(printed.parse().as_ref(), Ok(identity), "{printed}");

    let parts = printed.strip_prefix("processhub://").and_then(|rest| rest.split_once('/'));
    let Some((cluster, node)) = parts else { panic!("{printed} has not two parts") };
    let is_plain = |part: &str| {
        part.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"%-._~".contains(&byte))
    };
    assert!(is_plain(cluster) && is_plain(node), "{printed}");
}
