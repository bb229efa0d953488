//! The gateway of `process-hub node`, set up from its file. It exposes the kind `tally` of the first hub.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use process_hub_admin::__private::{is_loopback, origin};
use process_hub_admin::gateway::{Exposed, Gateway, Grant, Limits, Tls, Tokens, Verb};
use process_hub_admin::{AdminServer, Probes};
use process_hub_durable::Durable;
use process_hub_tls::pem;
use process_hub_typed::Hub;
use serde::Deserialize;
use serde_json::json;
use tokio::net::TcpListener;
use toml::Table;
use toml::de::{DeTable, Deserializer};

use crate::failure::{Failure, Outcome};
use crate::tally::{Change, Question, Tally};
use crate::watched::WatchedFile;
use crate::written::{Role, ValueResolver};
use crate::{input, secret};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    listen: String,
    tls: Option<TlsFiles>,
    #[serde(default)]
    accept_plaintext: bool,
    #[serde(default)]
    origins: Vec<String>,
    #[serde(default)]
    limits: Limits,
    #[serde(default)]
    token: Vec<Token>,
    /// The settings that only a restart applies.
    #[serde(skip)]
    fixed: Table,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TlsFiles {
    certificate: PathBuf,
    key: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Token {
    secret: String,
    principal: String,
    allow: Vec<Allowed>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Allowed {
    kind: String,
    id_prefix: Option<String>,
    id: Option<String>,
    verbs: Vec<Verb>,
}

/// The gateway's bound listener and its settings, before it serves requests.
pub(crate) struct BoundGateway {
    listener: TcpListener,
    file: File,
    tokens: Tokens,
    tls: Option<Tls>,
}

fn invalid_file_error(path: &Path, problem: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("{}: {problem}", path.display()))
}

fn read(path: &Path) -> Outcome<String> {
    input::read(path).map_err(|problem| invalid_file_error(path, problem))
}

fn role(keys: &[&str]) -> Option<Role> {
    Some(match *keys {
        ["token", _, "secret"] => Role::Secret,
        [.., "id_prefix"] => Role::Prefix,
        ["tls", _] => Role::Path,
        _ => Role::Setting,
    })
}

/// Describes a parse error without quoting the file.
///
/// The error's usual form quotes its line, and its message a misplaced string. Either may be a token.
fn redacted_error(text: &str, error: &toml::de::Error) -> String {
    let line = error
        .span()
        .map_or(1, |span| input::LineIndex::of(text).line_number_at(span.start));

    let message = error.message();
    let (before, after) = match (message.split_once('"'), message.rsplit_once('"')) {
        (Some((before, _)), Some((_, after))) => (before.trim_end(), after),
        _ => (message, ""),
    };

    format!("line {line}: {before}{after}")
}

fn parse(text: &str, values: &mut ValueResolver) -> Result<File, String> {
    let redact = |error: toml::de::Error| redacted_error(text, &error);
    let mut document = DeTable::parse(text).map_err(redact)?;
    values.resolve_document(text, document.get_mut(), &role)?;

    let mut file = File::deserialize(Deserializer::from(document.clone())).map_err(redact)?;
    file.fixed = Table::deserialize(Deserializer::from(document)).map_err(redact)?;
    file.fixed.remove("token");

    for Token { principal, allow, .. } in &file.token {
        if allow.iter().any(|it| it.id.is_some() == it.id_prefix.is_some()) {
            return Err(format!("the token of {principal:?} is invalid: give each `allow` either `id` or `id_prefix`"));
        }
        if let Some(Allowed { kind, .. }) = allow.iter().find(|it| it.kind != Tally::KIND) {
            values.warn(format_args!("the token of {principal:?} allows {kind:?}, but the only kind is `tally`"));
        }
    }

    Ok(file)
}

/// Reads the file, and replaces the tokens by those that it lists.
fn load_and_replace_tokens(path: &Path, tokens: &Tokens) -> Outcome<File> {
    let text = read(path)?;
    let mut values = ValueResolver::default();
    let file = parse(&text, &mut values).map_err(|problem| invalid_file_error(path, problem))?;
    values.log(path.display());

    let allow = |grant: Grant, it: &Allowed| match (&it.id, &it.id_prefix) {
        (Some(id), _) => grant.allow_id(&it.kind, id, &it.verbs),
        (None, Some(prefix)) => grant.allow(&it.kind, prefix, &it.verbs),
        (None, None) => grant,
    };
    let grants = file
        .token
        .iter()
        .map(|it| (&it.secret, it.allow.iter().fold(Grant::new(&it.principal), allow)));
    tokens.replace(grants).map_err(|error| invalid_file_error(path, error))?;
    Ok(file)
}

/// Calls `reload` whenever the file changes.
fn reload_on_change(file: Option<WatchedFile>, reload: impl Fn() -> Outcome + Send + 'static) {
    let Some(mut file) = file else { return };
    tokio::spawn(async move {
        loop {
            let path = file.changed().await;
            match reload() {
                Ok(()) => tracing::info!(?path, "the gateway has reread its tokens or its certificate"),
                Err(failure) => tracing::error!(problem = failure.message(), "the gateway ignores a changed file"),
            }
        }
    });
}

/// Reads the certificate, and renews it with its files. Their paths are relative to the gateway's file.
fn tls(file: &Path, TlsFiles { certificate, key }: &TlsFiles) -> Outcome<Tls> {
    let directory = file.parent().unwrap_or(file);
    let chain_path = directory.join(certificate);
    let key_path = directory.join(key);
    let watched = [WatchedFile::new(&chain_path), WatchedFile::new(&key_path)];
    if let Some(exposed) = secret::exposed(&key_path) {
        tracing::warn!("{exposed}");
    }

    let (chain, key) = read_chain_and_key(&chain_path, &key_path)?;
    let tls = Tls::new(chain.as_bytes(), key.as_bytes()).map_err(|error| invalid_file_error(&chain_path, error))?;

    for file in watched {
        let tls = tls.clone();
        let chain_path = chain_path.clone();
        let key_path = key_path.clone();
        reload_on_change(file, move || {
            let (chain, key) = read_chain_and_key(&chain_path, &key_path)?;
            tls.renew(chain.as_bytes(), key.as_bytes())
                .map_err(|error| invalid_file_error(&chain_path, error))
        });
    }

    Ok(tls)
}

/// Reads a chain and its key. An error names the file that is at fault.
fn read_chain_and_key(chain: &Path, key: &Path) -> Outcome<(String, String)> {
    let no_chain = |cause: &str| invalid_file_error(chain, format_args!("it holds no certificate: {cause}"));
    let no_key = |cause: &str| invalid_file_error(key, format_args!("it holds no usable private key: {cause}"));

    let chain_pem = read(chain)?;
    pem::certificates(chain_pem.as_bytes()).map_err(no_chain)?;

    let key_pem = read(key)?;
    pem::private_key(key_pem.as_bytes()).map_err(no_key)?;
    Ok((chain_pem, key_pem))
}

/// Reads the file and binds its address, so that mistakes show before the node starts.
pub(crate) async fn bind(path: Option<&Path>, has_store: bool) -> Outcome<Option<BoundGateway>> {
    let Some(path) = path else { return Ok(None) };
    if !has_store {
        return Err(Failure::usage("--gateway serves durable children, and the node has no store").hint("give --store"));
    }

    let watched = WatchedFile::new(path);
    let tokens = Tokens::default();
    let file = load_and_replace_tokens(path, &tokens)?;
    file.origins
        .iter()
        .try_for_each(|text| origin(text).map(drop))
        .map_err(|error| invalid_file_error(path, error))?;

    let tls = file.tls.as_ref().map(|files| tls(path, files)).transpose()?;
    let listener = TcpListener::bind(&file.listen).await.map_err(|error| {
        Failure::failed(format!("cannot serve the gateway at {}: {error}", file.listen))
            .hint("set `listen` to HOST:PORT, with an address of this machine and a free port")
    })?;

    let is_local = listener.local_addr().is_ok_and(|addr| is_loopback(&addr));
    if !is_local && tls.is_none() && !file.accept_plaintext {
        return Err(invalid_file_error(path, "other machines may reach the gateway, and could read its tokens")
            .hint("set `tls`, or `accept_plaintext` if a proxy encrypts for it"));
    }

    #[cfg(unix)]
    crate::descriptors::warn_if_short_of(file.limits.connections.saturating_add(file.limits.new_connections()));

    match secret::exposed(path) {
        Some(exposed) if is_local => tracing::warn!("{exposed}"),
        Some(exposed) => return Err(Failure::usage(exposed).hint("beyond loopback, the tokens must be private")),
        None => {}
    }

    let path = path.to_owned();
    let current = tokens.clone();
    let fixed = file.fixed.clone();
    reload_on_change(watched, move || {
        let reread = load_and_replace_tokens(&path, &current)?;
        if reread.fixed != fixed {
            tracing::warn!(?path, "the gateway applies only changed tokens: restart the node for the other changes");
        }
        Ok(())
    });

    Ok(Some(BoundGateway { listener, file, tokens, tls }))
}

pub(crate) fn serve(
    BoundGateway { listener, file, tokens, tls }: BoundGateway,
    hub: Hub,
    probes: Arc<Probes>,
) -> Outcome<AdminServer> {
    let integer = json!({"type": "integer", "format": "int64"});
    let count = json!({"type": "object", "required": ["value"], "properties": {"value": integer}});
    // `pay` is not exposed, since it changes a second tally, which the token may not cover.
    let tally = Exposed::<Tally>::new().call("add", Change::Add).schemas(integer, count.clone());
    let tally = tally.query("get", |()| Question::Get).schemas(json!({}), count).events();

    let scheme = if tls.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{}", listener.local_addr().map_err(Failure::failed)?);

    let mut gateway = Gateway::new(hub)
        .expose(tally)
        .tokens(tokens)
        .origins(file.origins)
        .limits(file.limits)
        .probes(probes);
    if file.accept_plaintext {
        gateway = gateway.accept_plaintext();
    }
    if let Some(tls) = tls {
        gateway = gateway.tls(tls);
    }

    let server = gateway.serve(listener).map_err(Failure::usage)?;
    tracing::info!(%url, "the gateway listens");
    Ok(server)
}
