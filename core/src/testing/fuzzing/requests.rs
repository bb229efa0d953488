//! Requests of callers and operators, drawn from bytes.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::driver::{Request, SendOptions};
use crate::metadata::MetadataChange;
use crate::request::{OnFailure, StartOptions, StopOptions, Target};
use crate::steering::{Change, Steer};

use super::Host;
use super::draw::{Draw, hub};

impl Draw<'_> {
    /// Draws a start of one to three children. Each spec has unique arguments.
    pub fn start_request(&mut self, host: &mut Host) -> Request {
        let mut children = vec![];
        for _ in 0..=self.below(3) {
            let version = host.next_version();
            children.push(self.spec(version.to_le_bytes().to_vec()));
        }

        let mapped = self.below(3) == 0;
        let mapping = children.iter().map(|spec| (spec.id.clone(), vec![self.node()])).collect();
        let options = StartOptions {
            wait: self.coin(),
            timeout: self.span(),
            check_existing: self.coin(),
            on_failure: if self.coin() { OnFailure::Continue } else { OnFailure::Rollback },
            child_mapping: mapped.then_some(mapping),
        };

        Request::Start { hub: hub(), children, options }
    }

    /// Draws a request to stop up to two children.
    pub fn stop_request(&mut self) -> Request {
        let ids = self.some(Self::child);
        let options = StopOptions { wait: self.coin(), timeout: self.span() };
        Request::Stop { hub: hub(), ids, options }
    }

    /// Draws any request except a start or a stop. Requests to leave are rare, because little can happen once the node
    /// has left.
    pub fn any_other_request(&mut self, host: &Host) -> Request {
        let hub = hub();
        let id = self.child();
        let payload = bytes::Bytes::from(self.raw(4));
        let timeout = self.span();
        match self.below(12) {
            0 => Request::Call { hub, to: Target::Child(id), payload, timeout },
            1 => Request::GetOrStart { hub, spec: self.spec(Vec::new()), timeout },
            2 => match host.any_pid(self.byte()) {
                Some((id, pid)) => Request::Call { hub, to: Target::Pid(id, pid), payload, timeout },
                None => Request::Call { hub, to: Target::Child(id), payload, timeout },
            },
            3 if payload.len() > 1 => {
                let is_call = self.coin();
                let waits_for_room = self.coin();
                let kind = self.coin().then(|| self.spec(Vec::new()).kind);
                let options = SendOptions { is_call, waits_for_room, kind, ..SendOptions::call(timeout) };
                Request::Send { hub, to: Target::Child(id), payload, options }
            }
            3 => Request::Cast { hub, to: Target::Child(id), payload },
            4 => Request::ResetClusterSize { hub, size: self.short() },
            5 if !payload.is_empty() => {
                let change = MetadataChange::new().set("tag", &"x".repeat(usize::from(payload[0]) * 100));
                Request::ChangeMetadata {
                    hub,
                    id,
                    change: if payload.len() > 2 { change.remove("tag") } else { change },
                    timeout,
                }
            }
            5 => Request::Explain { hub, id },
            6 => Request::Plan { hub, change: self.change() },
            7..=10 => Request::Steer { hub, act: self.steer() },
            _ => match self.byte() {
                0..32 => Request::Leave { deadline: timeout },
                32..64 => Request::LeaveHub { hub, deadline: timeout },
                _ => Request::open_hub(self.config()),
            },
        }
    }

    fn change(&mut self) -> Change {
        let node = self.node();
        let weight = self.one(&[1, 0, 2, 64, u32::MAX]);
        match self.below(3) {
            0 => Change::Join { node, weight, labels: self.labels().iter().cloned().collect() },
            1 => Change::Leave(node),
            _ => Change::Weight { node, weight },
        }
    }

    fn steer(&mut self) -> Steer {
        match self.below(11) {
            0 => Steer::Migrate { id: self.child(), to: self.node(), timeout: self.span() },
            1 => Steer::Cordon,
            2 => Steer::Uncordon,
            3 => Steer::Drain { deadline: self.span() },
            4 => Steer::Undrain,
            5 => Steer::Weight(self.one(&[1, 0, 2, 64, 65])),
            6 => Steer::Labels(self.labels()),
            7 => Steer::Pause,
            8 => Steer::Resume,
            9 => {
                let fields = self.config().shared_fields();
                let (name, value) = self.one(&fields);
                if self.coin() {
                    Steer::Set { name, value }
                } else {
                    Steer::Unset { name }
                }
            }
            _ => Steer::Forget { node: self.node() },
        }
    }
}

/// The longest that a drawn request may stay open: the longest drawn timeout, plus slack to process it.
pub(super) const MAX_REQUEST_TIME: Duration = Duration::from_secs(12);
