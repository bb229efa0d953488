//! Certificates, as operators make them.

use tempfile::TempDir;

use super::process::run;

/// An authority, and the directories of the nodes that it has signed for.
pub(crate) struct Certificates(TempDir);

impl Certificates {
    pub(crate) fn new() -> Certificates {
        Certificates(tempfile::tempdir().unwrap())
    }

    /// A certificate for that name, new if there was one: where a node finds it.
    pub(crate) fn make(&self, name: &str) -> String {
        self.sign(name, "authority")
    }

    /// The same, signed by another authority.
    pub(crate) fn sign(&self, name: &str, authority: &str) -> String {
        let [out, authority] = [name, authority].map(|dir| self.0.path().join(dir).to_str().unwrap().to_owned());
        let made = run(&["certificate", "--name", name, "--new-authority", "--authority", &authority, "--out", &out]);
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        out
    }
}
