//! Keeps a closed standard error from failing children during a stop.
//!
//! A closing terminal, or ctrl-c on a pipeline, ends the log's reader together with the signal. `tracing-subscriber` then
//! panics in each callback that logs, because it reports the failed write with `eprintln!`, and those children lose their
//! states just before they move. With `/dev/null` in place of the dead descriptor, that report succeeds.

#[cfg(unix)]
pub(super) fn silence_once_closed() {
    static WATCHER: std::sync::Once = std::sync::Once::new();

    // Without the thread, only the node's own lines are safe.
    WATCHER.call_once(|| drop(std::thread::Builder::new().name("broken-log".into()).spawn(watch)));
}

#[cfg(not(unix))]
pub(super) fn silence_once_closed() {}

#[cfg(unix)]
fn watch() -> std::io::Result<()> {
    use rustix::event::{PollFd, PollFlags, poll};

    // With no event asked for, `poll` returns only when the reader is gone. A file never reports that.
    let stderr = std::io::stderr();
    let mut watched = [PollFd::new(&stderr, PollFlags::empty())];
    rustix::io::retry_on_intr(|| poll(&mut watched, None))?;

    if watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
        let null = std::fs::File::options().write(true).open("/dev/null")?;
        rustix::stdio::dup2_stderr(null)?;
    }
    Ok(())
}
