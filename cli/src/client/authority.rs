//! The certificate authorities that a client trusts when the admin API is behind TLS.

use std::path::Path;

use process_hub_tls::pem;
use ureq::tls::{Certificate, RootCerts, TlsConfig, TlsProvider};

use crate::failure::{Failure, Outcome};
use crate::input;

/// Builds a TLS configuration that trusts the authorities in `file`, or the system's if no file is given.
pub(super) fn client_tls_config(file: Option<&Path>) -> Outcome<TlsConfig> {
    let roots = match file {
        Some(path) => from_file(path)?,
        None => from_system()?,
    };
    let provider = process_hub_tls::provider().map_err(Failure::failed)?;
    let config = TlsConfig::builder()
        .provider(TlsProvider::Rustls)
        .root_certs(RootCerts::new_with_certs(&roots));
    Ok(config.unversioned_rustls_crypto_provider(provider).build())
}

fn from_file(path: &Path) -> Outcome<Vec<Certificate<'static>>> {
    let unusable = |problem: &dyn std::fmt::Display| {
        Failure::usage(format!("--admin-ca {}: {problem}", path.display()))
            .hint("name a file with the authority's certificate in PEM")
    };
    let text = input::read(path).map_err(|problem| unusable(&problem))?;
    let found = pem::certificates(text.as_bytes());
    let found = found.map_err(|cause| unusable(&format!("it holds no certificate: {cause}")))?;
    Ok(found
        .iter()
        .map(|certificate| Certificate::from_der(certificate).to_owned())
        .collect())
}

fn from_system() -> Outcome<Vec<Certificate<'static>>> {
    let found = rustls_native_certs::load_native_certs();
    if found.certs.is_empty() {
        let problems: Vec<String> = found.errors.iter().map(ToString::to_string).collect();
        return Err(Failure::usage(
            format!("this system has no trusted certificate authority {}", problems.join("; ")).trim_end(),
        )
        .hint("name one with --admin-ca FILE"));
    }

    Ok(found
        .certs
        .iter()
        .map(|certificate| Certificate::from_der(certificate).to_owned())
        .collect())
}
