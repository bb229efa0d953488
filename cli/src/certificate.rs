//! `process-hub certificate`: creates the files that a node needs for TLS.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use process_hub_core::id::NodeId;
use process_hub_tcp::{Identity, Tls, TlsFiles};
use process_hub_tls::pem;

use crate::args::CertificateArgs;
use crate::authority::{self, Authority};
use crate::failure::{Failure, Outcome};
use crate::input;
use crate::output::{line, warn};
use crate::overwrite::{self, FileKind};

/// The paths of the TLS files that this command writes in `dir`. The names differ from those that cert-manager uses, so
/// its files are never overwritten.
pub(crate) fn tls_file_paths(dir: &Path) -> TlsFiles {
    TlsFiles {
        certificate: dir.join("node.pem"),
        key: dir.join("node.key"),
        authority: dir.join(authority::CERTIFICATE_FILE),
    }
}

pub(crate) fn run(args: &CertificateArgs) -> Outcome {
    let node = NodeId::new(&args.name).map_err(Failure::usage)?;
    let identity = Identity { cluster: args.cluster.as_str().into(), node };
    if identity.to_string().parse().as_ref() != Ok(&identity) {
        return Err(Failure::usage("--cluster must be a name of 1 to 128 bytes"));
    }

    if let Some(note) = cluster_name_warning(&args.cluster) {
        warn(note);
    }

    let authority = Authority::open(&args.authority, args.new_authority)?;
    let out = match &args.out {
        Some(out) => out.clone(),
        None => name_as_path(&args.name)?,
    };
    let files = tls_file_paths(&out);
    let (trusted, adds) = trust_bundle_with(&files.authority, &authority.certificate)?;

    let list = files.authority.display();
    let signer = args.authority.display();
    if args.trust_only {
        if !files.authority.exists() {
            return Err(
                Failure::usage(format!("there is no {list}")).hint("name the node's --tls directory: --out DIR")
            );
        }

        write(&files.authority, &trusted, Access::World)?;
        line(format_args!("{list}: the node also trusts {signer}"));
        return Ok(());
    }

    overwrite::check(&files.key, FileKind::Key)?;
    overwrite::check(&files.certificate, FileKind::Certificate)?;

    let (certificate, key) = authority.sign(&identity, args.days)?;
    if adds {
        warn(format!(
            "{list} did not have the authority in {signer}, and now has both. Other nodes reject this certificate until \
             they trust it too: run this command with --trust-only for each of them"
        ));
    }
    create_dir(&out)?;

    // The files can be replaced one by one: a running node reloads them only once they match each other.
    write(&files.authority, &trusted, Access::World)?;
    write(&files.key, &key, Access::Owner)?;
    write(&files.certificate, &certificate, Access::World)?;

    // Verify the result: an authority created by another tool may issue certificates that nodes reject.
    Tls::new(files.clone(), identity.clone()).map_err(Failure::failed)?;
    line(format_args!("{}: {identity}, good for {} days", files.certificate.display(), args.days));
    line(format_args!(
        "signed by {}: keep {} there, away from nodes",
        args.authority.display(),
        authority::KEY_FILE
    ));

    let name = &args.name;
    let cluster = &args.cluster;
    let out = out.display();
    line(format_args!("next: process-hub node --name {name} --cluster {cluster} --tls {out} ..."));
    Ok(())
}

/// Returns the text of the file of trusted authorities at `path`, with the certificate `signer` added if it is missing.
/// No authority is ever dropped, since other nodes may still have certificates from it. The returned `bool` is true if
/// `signer` was added to a file that already had other authorities.
fn trust_bundle_with(path: &Path, signer: &str) -> Outcome<(String, bool)> {
    let unusable = |problem: String| {
        Failure::usage(format!("cannot read the trusted authorities in {}: {problem}", path.display()))
            .hint("nothing was changed: mend the file, or remove it to trust only the signing authority")
    };
    let text = if path.exists() {
        input::read(path).map_err(unusable)?
    } else {
        String::new()
    };

    // A file of another type must not be overwritten.
    let trusted = if text.trim().is_empty() {
        Vec::new()
    } else {
        pem::certificates(text.as_bytes()).map_err(|cause| unusable(cause.to_owned()))?
    };

    let signers = pem::certificates(signer.as_bytes()).map_err(Failure::usage)?;
    Ok(if trusted.is_empty() {
        (signer.to_owned(), false)
    } else if signers.iter().all(|one| trusted.contains(one)) {
        (text, false)
    } else {
        (format!("{}\n{signer}", text.trim_end()), true)
    })
}

/// Returns a warning if other tools cannot put this cluster name into a certificate, where it is the host of a URI.
pub(crate) fn cluster_name_warning(cluster: &str) -> Option<String> {
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_~".contains(c));
    let words = "only `process-hub certificate` can write certificates for a cluster of this name; for other tools, such as cert-manager, \
                 choose letters, digits and `-`, and no other name once the cluster runs";
    (!cluster.split('.').all(is_label)).then(|| format!("the cluster's name is `{cluster}`: {words}"))
}

fn name_as_path(name: &str) -> Outcome<PathBuf> {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c)) && !name.starts_with('.');
    let usage =
        || Failure::usage(format!("`{name}` is not a valid directory name")).hint("say where to write: --out DIR");
    if is_plain { Ok(PathBuf::from(name)) } else { Err(usage()) }
}

fn create_dir(dir: &Path) -> Outcome {
    fs::create_dir_all(dir).map_err(|error| Failure::failed(format!("cannot make {}: {error}", dir.display())))
}

/// The read permissions of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Owner,
    World,
}

fn write(path: &Path, text: &str, access: Access) -> Outcome {
    replace_atomically(path, text, access)
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", path.display())))
}

/// Replaces a file atomically, by renaming a temporary file, so that readers never see a partial write.
pub(crate) fn replace_atomically(path: &Path, text: &str, access: Access) -> io::Result<()> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let mut builder = tempfile::Builder::new();
    builder.suffix(".new");

    // By default, only the owner can read the file.
    if access == Access::World {
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
    }

    let mut file = builder.tempfile_in(dir.unwrap_or(Path::new(".")))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path).map(drop).map_err(|failure| failure.error)
}

#[cfg(test)]
mod tests {
    use super::cluster_name_warning;

    #[test]
    fn unusual_cluster_names_get_a_warning() {
        for usual in ["default", "blue-2", "hubs.example.com", "a_b"] {
            assert_eq!(cluster_name_warning(usual), None);
        }
        for odd in ["my cluster", "a/b", "köln", "a..b", "100%", ""] {
            assert!(cluster_name_warning(odd).is_some_and(|note| note.contains(odd)), "{odd}");
        }
    }
}
