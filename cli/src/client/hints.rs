//! Rewrites the hints in admin API errors for command-line users.

use crate::api::ErrorRow;

/// Replaces hints that name a request field or header with hints that name the matching flag.
pub(super) fn for_command_line(mut error: ErrorRow) -> ErrorRow {
    let hint = match error.code.as_str() {
        "already_started" => "stop them first, or start the others with --skip-existing-check",
        "missing_child_mapping" | "child_mapping_mismatch" => {
            "name each child's nodes: --on NODE, or nodes = [\"n1\"] in the manifest"
        }
        "child_replication_mismatch" => {
            "name as many nodes as there are copies: --on for each, or nodes in the manifest"
        }
        "unauthorized" => {
            "show the node's token: --token-file FILE; a node that was given none has its user's, and logs that file"
        }
        "no_store" => "start the nodes with --store URL",
        "bad_id" if error.hint.contains("force it") => "end it with the separator of your ids, or give --id or --force",
        "timeout" if error.hint.contains("allow more time") => "look them up, and allow more time with --timeout",
        _ => return error,
    };

    hint.clone_into(&mut error.hint);
    error
}
