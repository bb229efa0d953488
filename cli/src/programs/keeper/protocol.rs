//! The protocol between a node and a keeper: JSON lines on a Unix socket, which is the keeper's standard input. The
//! program inherits the keeper's standard output and error, so the keeper never relays output. Node and keeper are
//! always the same build.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::programs::allowed::StopSignal;

/// The environment variable that passes the [`Plan`] to the keeper. If the program's command were in the keeper's
/// arguments instead, `pkill -f` would mistake the keeper for the program.
pub(crate) const PLAN_VARIABLE: &str = "PROCESS_HUB_KEEPER";

/// The time on the machine's monotonic clock. Unlike an `Instant`, another process can read it.
pub(crate) fn now() -> Duration {
    // The conversion cannot fail, because this clock is never negative.
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

/// The program that a keeper runs, and how to run and stop it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) command: Vec<String>,
    pub(crate) directory: Option<String>,
    pub(crate) stop_signal: StopSignal,
    pub(crate) lock: PathBuf,
    /// The program's soft limit on open files: the limit that the node started with. The node has since raised its own
    /// limit, but not every program can handle a higher one.
    pub(crate) open_files: Option<u64>,
}

/// From the node to the keeper.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Order {
    Lease { until: Duration, grace: Duration },
    Stop,
}

/// From the keeper to the node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    /// An earlier keeper of this child still has the lock file.
    Waits,
    Started {
        pid: u32,
    },
    /// Some processes of the program have outlasted their kill by seconds.
    Stuck,
    /// All processes of the program are gone.
    Ended(End),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct End {
    pub(crate) cause: Cause,
    /// How the main process ended. `None` if it never started.
    pub(crate) exit: Option<Exit>,
    pub(crate) outlasted_grace: bool,
}

/// Why a program ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    #[default]
    Itself,
    /// The node asked for the program to stop.
    Asked,
    /// The node's lease expired without a renewal.
    Lapsed,
    /// Another process sent the keeper a signal.
    Signalled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Exit {
    Status(i32),
    Signal(i32),
}

/// Serializes a message as one line of JSON, including the newline.
pub(crate) fn to_json_line(message: &impl Serialize) -> Vec<u8> {
    // Orders, reports and JSON values always serialize.
    let mut line = serde_json::to_vec(message).unwrap_or_default();
    line.push(b'\n');
    line
}

/// Passes the file descriptor for the program's standard input over the socket. Call this before sending any `Order`.
pub(crate) fn send_stdin_fd(socket: &UnixStream, input: impl AsFd) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let passed = [input.as_fd()];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&passed));
    sendmsg(socket, &[IoSlice::new(b"\n")], &mut control, SendFlags::empty())?;
    Ok(())
}

pub(super) fn receive_stdin_fd(socket: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;

    let input = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut passed) => passed.next(),
        _ => None,
    });
    input.ok_or_else(|| io::Error::other("the node sent no standard input"))
}
