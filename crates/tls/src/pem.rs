//! Reads certificates and keys in PEM. An error is the cause, and never quotes the file: the parser's own error can
//! quote a whole key.

use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Reads all certificates of a file.
///
/// # Errors
/// When the file has no certificate, or a damaged one.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    match CertificateDer::pem_slice_iter(mended(bytes).as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err("it has no line `-----BEGIN CERTIFICATE-----` in UTF-8"),
        Ok(found) => Ok(found),
        Err(_) => Err("it is cut off or damaged"),
    }
}

/// Reads the first private key of a file.
///
/// # Errors
/// When the file has no such key without a passphrase.
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, &'static str> {
    PrivateKeyDer::from_pem_slice(mended(bytes).as_bytes()).map_err(|error| match error {
        Error::NoItemsFound => "it has no line such as `-----BEGIN PRIVATE KEY-----` in UTF-8, or has a passphrase",
        _ => "it is cut off or damaged, or has a passphrase",
    })
}

/// Prepares a file for a parser of PEM. A parser skips a section in silence if the section is indented, follows a byte
/// order mark, or was appended to a file without a final line end. A bundle would then lose an authority.
#[must_use]
pub fn mended(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes)
        .replace('\u{feff}', "")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(label: &str) -> String {
        format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n")
    }

    #[test]
    fn no_certificate_of_a_bundle_is_lost() {
        let one = section("CERTIFICATE");
        for bundle in [
            format!("{one}{one}").replace('\n', "\r\n"),
            format!("{}{one}", one.trim_end()),
            format!("\u{feff}{one}\u{feff}{one}"),
            format!("{one}  {}", one.replace('\n', " \n  ")),
        ] {
            assert_eq!(certificates(bundle.as_bytes()).map(|found| found.len()), Ok(2), "{bundle:?}");
        }
    }

    #[test]
    fn an_unusable_file_gets_its_cause() {
        let key = section("PRIVATE KEY");
        for (text, words) in [
            (String::new(), "no line"),
            (section("CERTIFICATE"), "no line"),
            (section("ENCRYPTED PRIVATE KEY"), "passphrase"),
            (section("RSA PRIVATE KEY").replace("AAAA", "Proc-Type: 4,ENCRYPTED"), "passphrase"),
            (key.replace('\n', " "), "damaged"),
            (key.chars().flat_map(|c| [c, '\0']).collect(), "UTF-8"),
        ] {
            assert!(private_key(text.as_bytes()).is_err_and(|problem| problem.contains(words)), "{text:?}");
        }
        assert!(certificates(key.as_bytes()).is_err_and(|problem| problem.contains("BEGIN CERTIFICATE")));
    }
}
