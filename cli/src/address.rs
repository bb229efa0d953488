//! Parses `--admin`, the address of an admin API. Nodes and clients interpret it the same way.
//!
//! The accepted forms are `7501`, `:7501`, `HOST:PORT` and `http://HOST:PORT`.

use std::net::Ipv4Addr;

use ureq::http::Uri;

use crate::failure::{Failure, Outcome};

/// The hint that lists the accepted forms of `--admin`.
const FORMS_HINT: &str = "give a port of this machine, HOST:PORT, or http://HOST:PORT";

/// Where a client sends its requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The base URL, without a trailing slash.
    pub(crate) url: String,
    pub(crate) is_tls: bool,
    /// The address had neither a port nor a scheme, so it defaults to port 80.
    pub(crate) port_is_guessed: bool,
}

/// Parses a client's `--admin` value.
pub(crate) fn parse_target(text: &str) -> Outcome<Target> {
    let wrong = |problem: &str| Failure::usage(format!("--admin {text}: {problem}")).hint(FORMS_HINT);
    if text.is_empty() {
        return Err(wrong("it is empty"));
    }
    if text == "off" {
        return Err(wrong("`off` is valid only for a node"));
    }

    if let Some(port) = parse_bare_port(text) {
        let port = port.filter(|port| *port != 0).ok_or_else(|| wrong("a port is 1 to 65535"))?;
        return Ok(Target { url: format!("http://127.0.0.1:{port}"), is_tls: false, port_is_guessed: false });
    }

    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let is_tls = scheme.eq_ignore_ascii_case("https");
    if !is_tls && !scheme.is_empty() && !scheme.eq_ignore_ascii_case("http") {
        return Err(wrong(&format!("`{scheme}` is not supported")));
    }

    let url = format!("{}://{}", if is_tls { "https" } else { "http" }, rest.trim_end_matches('/'));
    let uri: Uri = url.parse().map_err(|error| wrong(&format!("{error}")))?;
    let authority = uri.authority().ok_or_else(|| wrong("it names no host"))?;
    if authority.as_str().contains('@') || uri.query().is_some() || rest.contains('#') {
        return Err(wrong("it is more than an address"));
    }

    check_host(authority.host()).map_err(|problem| wrong(&problem))?;
    let has_port = authority.as_str().len() > authority.host().len();
    if has_port && authority.port_u16().is_none_or(|port| port == 0) {
        return Err(wrong("a port is 1 to 65535"));
    }

    Ok(Target { url, is_tls, port_is_guessed: !has_port && scheme.is_empty() })
}

/// Rejects numeric hosts that are probably typos. Resolvers read `7501` as 0.0.29.77 and `10.7` as 10.0.0.7, so the
/// client would send its token to the wrong machine.
fn check_host(host: &str) -> Result<(), String> {
    let last = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    let is_number = last.starts_with("0x") || last.starts_with("0X") || last.bytes().all(|byte| byte.is_ascii_digit());
    if host.starts_with('[') || !is_number {
        return Ok(());
    }

    match host.parse::<Ipv4Addr>() {
        Ok(ip) if ip.octets()[0] == 0 && !ip.is_unspecified() => Err(format!("no machine has the address {ip}")),
        Ok(_) => Ok(()),
        Err(_) => Err(format!("`{host}` is neither a name nor an address of four numbers")),
    }
}

/// Parses a node's `--admin` value into the address to bind. Returns `None` for `off`.
pub(crate) fn bind_address(text: &str) -> Outcome<Option<String>> {
    let wrong =
        |problem: &str| Failure::usage(format!("--admin {text}: {problem}")).hint(format!("{FORMS_HINT}; or off"));
    if text == "off" {
        return Ok(None);
    }
    if let Some(port) = parse_bare_port(text) {
        let port = port.ok_or_else(|| wrong("a port is at most 65535"))?;
        return Ok(Some(format!("127.0.0.1:{port}")));
    }

    match text.split_once("://") {
        None => Ok(Some(text.to_owned())),
        Some((scheme, host)) if scheme.eq_ignore_ascii_case("http") => Ok(Some(host.trim_end_matches('/').to_owned())),
        Some((scheme, _)) if scheme.eq_ignore_ascii_case("https") => {
            Err(wrong("a node serves its admin API without TLS: terminate TLS in a proxy on its machine"))
        }
        Some((scheme, _)) => Err(wrong(&format!("`{scheme}` is not supported"))),
    }
}

/// Parses `PORT` or `:PORT`. Returns `None` if the text has another form, and `Some(None)` if the port is too large.
fn parse_bare_port(text: &str) -> Option<Option<u16>> {
    let port = text.strip_prefix(':').unwrap_or(text);
    let is_number = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| port.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_and_clients_parse_addresses_alike() {
        for (text, host) in [
            ("7501", "127.0.0.1:7501"),
            (":7501", "127.0.0.1:7501"),
            ("10.0.0.1:7501", "10.0.0.1:7501"),
            ("[::1]:7501", "[::1]:7501"),
            ("hub.example:7501", "hub.example:7501"),
            ("http://127.0.0.1:7501", "127.0.0.1:7501"),
            ("HTTP://127.0.0.1:7501/", "127.0.0.1:7501"),
        ] {
            assert_eq!(bind_address(text).unwrap().as_deref(), Some(host), "{text}");
            let target = parse_target(text).unwrap();
            assert_eq!((target.url, target.is_tls, target.port_is_guessed), (format!("http://{host}"), false, false));
        }
        assert_eq!(bind_address("off").unwrap(), None);
        assert_eq!(bind_address(":0").unwrap().as_deref(), Some("127.0.0.1:0"));
    }

    #[test]
    fn a_client_may_go_through_a_proxy() {
        for (text, url, is_tls, port_is_guessed) in [
            ("https://hub.example", "https://hub.example", true, false),
            ("http://hub.example/n1/", "http://hub.example/n1", false, false),
            ("hub.example", "http://hub.example", false, true),
        ] {
            assert_eq!(parse_target(text).unwrap(), Target { url: url.to_owned(), is_tls, port_is_guessed });
        }
    }

    #[test]
    fn malformed_admin_addresses_are_rejected() {
        for text in [
            "",
            "off",
            "0",
            "99999",
            "http://7501",
            "http://7501:80",
            "0.0.29.77",
            "0.0.29.77:7501",
            "10.7:7501",
            "0x7f000001:7501",
            "127.0.0.1:99999",
            "127.0.0.1:",
            "127.0.0.1:0",
            "::1",
            "ftp://127.0.0.1:21",
            "http://127.0.0.1:7501@evil.example",
            "http://127.0.0.1:7501?x=1",
            "http://127.0.0.1:7501#x",
            "http://",
            "a host:7501",
        ] {
            let error_text = parse_target(text).unwrap_err().to_string();
            assert!(error_text.contains("HOST:PORT"), "{text} said {error_text}");
        }

        for text in ["99999", "https://127.0.0.1:7501", "ftp://127.0.0.1:21"] {
            assert!(bind_address(text).is_err(), "{text}");
        }
    }
}
