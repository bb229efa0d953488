//! Recognises the contents of a file, so that an error can name the real cause. No result quotes the file, which may
//! hold a secret.

use alloc::string::String;
use alloc::vec::Vec;

/// How files of other types begin.
const FILE_SIGNATURES: [(&[u8], &str); 20] = [
    (b"\x1f\x8b", "it is compressed with gzip: unpack it"),
    (b"\x28\xb5\x2f\xfd", "it is compressed with zstd: unpack it"),
    (b"\xfd7zXZ", "it is compressed with xz: unpack it"),
    (b"PK\x03\x04", "it is a zip archive or an office document"),
    (b"SQLite format 3\0", "it is an SQLite database"),
    (b"PGDMP\x01", "it is a dump of PostgreSQL"),
    (b"PHRECORD", "it is a flight record"),
    (b"\x7fELF", "it is a program"),
    (b"\x30\x81", "it is a certificate or key in DER or PKCS #12: convert it to PEM"),
    (b"\x30\x82", "it is a certificate or key in DER or PKCS #12: convert it to PEM"),
    (b"\xff\xfe", "it is saved as UTF-16: save it as UTF-8"),
    (b"\xfe\xff", "it is saved as UTF-16: save it as UTF-8"),
    (b"{\\rtf", "it is rich text: save it as plain text"),
    (b"<!doctype", "it is a web page, perhaps from a failed download"),
    (b"<html", "it is a web page, perhaps from a failed download"),
    (b"<?xml", "it is XML, perhaps from a failed download"),
    (b"```", "it begins with a fence of Markdown: remove the lines with ```"),
    (b"version https://git-lfs", "it is a pointer of Git LFS: run `git lfs pull`"),
    (b"$ANSIBLE_VAULT;", "it is encrypted by Ansible: decrypt it"),
    (b"\0GITCRYPT", "it is encrypted by git-crypt: unlock the repository"),
];

/// Describes a file that is none of the texts which a node reads, with a remedy if there is one.
#[must_use]
pub fn foreign(bytes: &[u8]) -> Option<&'static str> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes).trim_ascii_start();
    let begins = |start: &[u8]| bytes.get(..start.len()).is_some_and(|found| found.eq_ignore_ascii_case(start));
    match FILE_SIGNATURES.iter().find(|(start, _)| begins(start)) {
        Some((_, words)) => Some(*words),
        None if matches!(bytes, [0, 1..=127, 0, ..] | [1..=127, 0, 1..=127, 0, ..]) => {
            Some("it is saved as UTF-16: save it as UTF-8")
        }
        None => {
            let has_conflict = bytes.split(|byte| *byte == b'\n').any(|line| line.starts_with(b"<<<<<<< "));
            has_conflict.then_some("it has the marks of a merge conflict: resolve the conflict")
        }
    }
}

/// Prepares a file with certificates for a parser of PEM.
///
/// # Errors
/// The reason why the file has no certificate.
pub fn pem_certificates(bytes: &[u8]) -> Result<String, &'static str> {
    pem(bytes, &["CERTIFICATE"])
}

/// Prepares a file with a private key for a parser of PEM.
///
/// # Errors
/// The reason why the file has no usable key.
pub fn pem_key(bytes: &[u8]) -> Result<String, &'static str> {
    pem(bytes, &["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"])
}

/// The reason to give if a parser rejects a prepared file. The parser's own error can quote a whole key.
pub const DAMAGED_PEM: &str = "it is cut off or damaged";

/// Other sections, by words of their first line. The first match counts.
const PEM_SECTIONS: [(&str, &str); 6] = [
    ("ENCRYPTED", "it is a key with a passphrase: decrypt it with `openssl pkey`"),
    ("OPENSSH", "it is a key for SSH"),
    ("REQUEST", "it is a request for a certificate: have an authority sign it"),
    ("PUBLIC KEY", "it is a public key"),
    ("PRIVATE KEY", "it is a private key"),
    (" CERTIFICATE", "it is a certificate"),
];

/// A parser skips a section in silence if it is indented, follows a byte order mark, or was appended to a file without a
/// final line end. So those are mended here.
fn pem(bytes: &[u8], labels: &[&str]) -> Result<String, &'static str> {
    let text = String::from_utf8_lossy(bytes)
        .replace('\u{feff}', "")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    let lines: Vec<_> = text
        .split(['\r', '\n'])
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();

    let is_wanted = |line: &&str| {
        line.strip_prefix("-----BEGIN ")
            .and_then(|it| it.strip_suffix("-----"))
            .is_some_and(|it| labels.contains(&it))
    };
    if let Some(at) = lines.iter().position(is_wanted) {
        let is_encrypted = lines.get(at + 1).is_some_and(|line| line.starts_with("Proc-Type: 4,ENCRYPTED"));
        return if is_encrypted {
            Err(PEM_SECTIONS[0].1)
        } else {
            Ok(lines.join("\n") + "\n")
        };
    }

    let first = lines.iter().find(|line| line.contains("-----BEGIN "));
    Err(match (foreign(bytes), first) {
        (Some(words), _) => words,
        (None, Some(line)) if line.contains("-----END ") => "its lines are joined into one: restore the line ends",
        (None, Some(line)) if !line.starts_with("-----") => "it has other text before `-----BEGIN`: remove that text",
        (None, Some(line)) if line.contains("TRUSTED") => "it has a form of OpenSSL: convert it with `openssl x509`",
        (None, Some(line)) => PEM_SECTIONS
            .iter()
            .find(|(label, _)| line.contains(*label))
            .map_or("it is PEM of another type", |&(_, reason)| reason),
        (None, None) if lines.is_empty() => "it is empty",
        (None, None) if lines[0].starts_with("LS0tLS1CRUdJT") => "it is encoded again: decode it with `base64 -d`",
        (None, None) => "it has no line that begins with `-----BEGIN`",
    })
}

#[cfg(test)]
mod tests {
    use alloc::borrow::ToOwned;
    use alloc::format;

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
            assert_eq!(pem_certificates(bundle.as_bytes()), Ok(one.repeat(2)), "{bundle:?}");
        }
    }

    #[test]
    fn a_file_without_a_key_is_described() {
        let key = section("PRIVATE KEY");
        for (text, words) in [
            (String::new(), "it is empty"),
            (section("CERTIFICATE"), "it is a certificate"),
            (section("CERTIFICATE REQUEST"), "a request"),
            (section("PUBLIC KEY"), "a public key"),
            (section("OPENSSH PRIVATE KEY"), "for SSH"),
            (section("ENCRYPTED PRIVATE KEY"), "passphrase"),
            (section("RSA PRIVATE KEY").replace("AAAA", "Proc-Type: 4,ENCRYPTED"), "passphrase"),
            (key.replace('\n', " "), "joined into one"),
            (key.replace('\n', "\\n"), "joined into one"),
            (format!("KEY=\"{key}\""), "other text before"),
            (key.chars().flat_map(|c| [c, '\0']).collect(), "UTF-16"),
            ("LS0tLS1CRUdJTiBQUklWQVRF".to_owned(), "base64 -d"),
            ("\n<!DOCTYPE html>".to_owned(), "a web page"),
        ] {
            let problem = pem_key(text.as_bytes()).unwrap_err();
            assert!(problem.contains(words), "{text:?}: {problem}");
        }
        assert_eq!(pem_certificates(key.as_bytes()), Err("it is a private key"));
    }
}
