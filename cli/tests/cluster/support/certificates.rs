//! Creates test certificates with `process-hub certificate`.

use tempfile::TempDir;

use super::process::run;

/// A temporary directory that holds certificate authorities and the node certificates that they sign.
pub(crate) struct Certificates(TempDir);

impl Certificates {
    pub(crate) fn new() -> Certificates {
        Certificates(tempfile::tempdir().unwrap())
    }

    /// Issues a certificate for `name`, replacing any earlier one. Returns the directory to pass to `--tls`.
    pub(crate) fn make(&self, name: &str) -> String {
        self.sign(name, "authority")
    }

    /// Like [`Self::make`], but signs with the named `authority`.
    pub(crate) fn sign(&self, name: &str, authority: &str) -> String {
        let [out, authority] = [name, authority].map(|dir| self.0.path().join(dir).to_str().unwrap().to_owned());
        let made = run(&["certificate", "--name", name, "--new-authority", "--authority", &authority, "--out", &out]);
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        out
    }
}
