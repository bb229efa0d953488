//! `process-hub set-metadata`: changes the metadata of a running child.

use std::time::Duration;

use super::http::encode_segment;
use super::{print_json, resolve_hub, table};
use crate::api::{ChildRow, MetadataBody};
use crate::args::MetadataArgs;
use crate::failure::{Failure, Outcome};
use crate::output::{line, warn};

/// How long the node waits for the other members.
const WAIT: Duration = Duration::from_secs(10);

pub(crate) fn set_metadata(args: &MetadataArgs) -> Outcome {
    let mut body = MetadataBody { remove: args.remove.clone(), ..MetadataBody::default() };
    for pair in &args.pairs {
        let not_a_pair = || Failure::usage(format!("{pair}: not a pair")).hint("write tag=blue, or --remove tag");
        let (key, value) = pair.split_once('=').ok_or_else(not_a_pair)?;
        warn_of_spaces(key, value);
        body.set.insert(key.to_owned(), value.into());
    }

    for (key, value) in args.remove.iter().filter_map(|key| key.split_once('=')) {
        warn(format_args!(
            "--remove takes all of `{key}={value}` as the key: to remove `{key}`, write --remove {key}"
        ));
    }

    let path = format!("/children/{}/metadata", encode_segment(&args.id));
    let row: ChildRow = resolve_hub(&args.at)?.post(&path, &body, WAIT)?;
    if args.at.client.json {
        return print_json(&row);
    }

    line(format_args!("metadata  {}", table::format_metadata(&row.metadata)));
    Ok(())
}

/// Warns of a pair such as `tag = blue`, which is valid, but does not set the tag.
pub(super) fn warn_of_spaces(key: &str, value: &str) {
    let bare_key = key.trim();
    let bare_value = value.trim();
    if (bare_key, bare_value) != (key, value) {
        warn(format_args!(
            "the key `{key}` and its value `{value}` keep their spaces: write {bare_key}={bare_value}"
        ));
    }
}
