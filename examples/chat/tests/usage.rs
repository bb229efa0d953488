//! The example's command line. `hub/tests/browser/chat.test.mjs` tests the chat itself.

use std::process::Command;

#[test]
fn an_unknown_node_gets_the_usage() -> std::io::Result<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_chat")).arg("4").output()?;
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("usage"));
    Ok(())
}
