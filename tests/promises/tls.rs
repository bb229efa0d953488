//! Pins the methods and traits behind the feature `tls` of `process-hub-tcp`. The crate re-exports four of these types
//! from `process-hub-embed`, and cargo-semver-checks does not follow a re-export into another crate.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::PathBuf;
use std::str::FromStr;

use process_hub_core::id::IdError;
use process_hub_tcp::{Identity, IdentityError, Tls, TlsError, TlsFiles};
use promise_4e9edfe::{any, signatures};

signatures! {
    Tls::new(TlsFiles, Identity) -> Result<Tls, TlsError>;
    TlsFiles::in_dir(PathBuf) -> TlsFiles;
    Identity::of_certificate(&[u8]) -> Result<Vec<Identity>, IdentityError>;
}

trait Plain: Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe {}
impl<T: Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe> Plain for T {}

const _: fn() = || {
    fn transport(_: impl process_hub::Transport + Clone + Debug + Unpin) {}
    fn files(_: impl Plain + Clone) {}
    fn identity(_: impl Plain + Clone + Eq + Hash + Display + FromStr<Err = IdentityError>) {}
    fn errors(_: impl Plain + Error, _: impl Plain + Error + Clone + Eq + From<IdError>) {}
    transport(any::<Tls>());
    files(any::<TlsFiles>());
    identity(any::<Identity>());
    errors(any::<TlsError>(), any::<IdentityError>());
};
