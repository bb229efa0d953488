//! What to do about an error of the admin API, in the words of this program's command line.

use crate::api::ErrorRow;

/// The API's own hints are for programs that send requests: some name a field or a header, which stands here as a flag.
pub(super) fn of_the_program(mut error: ErrorRow) -> ErrorRow {
    let hint = match error.code.as_str() {
        "already_started" => "stop them first, or start the others with --skip-existing-check",
        "missing_child_mapping" | "child_mapping_mismatch" => {
            "name each child's nodes: --on NODE, or nodes = [\"n1\"] in the manifest"
        }
        "child_replication_mismatch" => {
            "name as many nodes as there are copies: --on for each, or nodes in the manifest"
        }
        "unauthorized" => "show the node's token: --token-file FILE",
        "no_children" => "name at least one",
        "timeout" if error.hint.contains("allow more time") => "look them up, and allow more time with --timeout",
        _ => return error,
    };
    hint.clone_into(&mut error.hint);
    error
}
