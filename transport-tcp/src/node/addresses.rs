//! Checks and resolves the addresses in a node's settings.

use std::io;
use std::net::SocketAddr;

use process_hub_core::id::Addr;

use super::error::StartError;

/// Checks that an address has the form `HOST:PORT` with a nonzero port. Does not resolve the host.
pub(super) fn check_addr_syntax(addr: &str) -> Result<(), StartError> {
    let problem = match addr.rsplit_once(':') {
        _ if addr.is_empty() => "it is empty",
        _ if addr.contains(char::is_whitespace) => "there is a blank in it",
        _ if addr.contains("://") => "it is a URL, and nodes do not speak HTTP to each other",
        _ if addr.contains('/') => "there is a `/` in it",
        None => "it has no port",
        Some(("", _)) => "it has no host",
        Some((_, port)) => match port.parse::<u16>() {
            Ok(0) => "port 0 cannot be connected to",
            Ok(_) => return Ok(()),
            Err(_) => "its port is not a number up to 65535",
        },
    };

    Err(StartError::BadAddress { addr: Addr::new(addr), problem: problem.to_owned() })
}

pub(super) async fn resolve(addr: &str) -> Result<Vec<SocketAddr>, StartError> {
    let bad = |problem: String| StartError::BadAddress { addr: Addr::new(addr), problem };
    // Split at the last colon instead of testing for a leading one, because an IPv6 address without brackets, such as
    // `::1:7401`, also begins with a colon.
    if addr.rsplit_once(':').is_some_and(|(host, _)| host.is_empty()) {
        return Err(bad("it has no host".to_owned()));
    }

    let unresolved = |source| StartError::Unresolved { addr: Addr::new(addr), source };
    match tokio::net::lookup_host(addr).await.map(Vec::from_iter) {
        Ok(found) if found.is_empty() => Err(unresolved(io::Error::other("it has no address"))),
        Ok(found) => Ok(found),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Err(bad(error.to_string())),
        Err(error) => Err(unresolved(error)),
    }
}

/// Returns the first resolved address that this machine can bind. If there is none, returns the first address, so that
/// the later bind reports the error.
pub(super) fn first_bindable(resolved: &[SocketAddr]) -> SocketAddr {
    let can_listen = |addr: &&SocketAddr| std::net::TcpListener::bind(addr).is_ok();
    let first = resolved[0];
    if resolved.len() == 1 {
        first
    } else {
        *resolved.iter().find(can_listen).unwrap_or(&first)
    }
}

pub(super) fn check_exposure(
    addr: &str,
    resolved: &[SocketAddr],
    may_leave: bool,
    no_cookie: bool,
) -> Result<(), StartError> {
    if resolved.iter().all(|addr| addr.ip().to_canonical().is_loopback()) {
        return Ok(());
    }

    let addr = Addr::new(addr);
    if !may_leave {
        return Err(StartError::PlaintextRefused { addr });
    }
    if no_cookie {
        return Err(StartError::CookieNeeded { addr });
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ipv6_addresses_need_no_brackets() {
        assert_eq!(resolve("::1:7401").await.unwrap(), ["[::1]:7401".parse().unwrap()]);
    }
}
