//! Limits the connections that have shown a token. A proxy sends any user's request over any connection, so a connection
//! belongs to no principal. Idle ones give way instead, or one principal could take them all.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::limits::{Quota, WarningThrottle};
use crate::http::error::ApiError;
use crate::server::slots::OpenConnection;

pub(super) struct Connections {
    max_open: usize,
    quota: Quota,
    /// The order in which idle connections give way. At most about half of the entries are closed connections.
    eviction_queue: Mutex<VecDeque<Weak<OpenConnection>>>,
    warnings: WarningThrottle,
}

impl Connections {
    pub(super) fn new(most: usize) -> Self {
        Self {
            max_open: most,
            quota: Quota::new("connections", most, usize::MAX),
            eviction_queue: Mutex::default(),
            warnings: WarningThrottle::new(),
        }
    }

    /// Lets a connection stay open. Fails only if all others serve a request or a stream; the log then names `principal`.
    pub(super) fn admit(&self, visitor: &Arc<OpenConnection>, principal: &Arc<str>) -> Result<(), ApiError> {
        let mut queue = self.eviction_queue.lock().unwrap_or_else(PoisonError::into_inner);
        let open = self.quota.used();
        if queue.len() / 2 > open {
            queue.retain(|visitor| visitor.strong_count() > 0);
        }

        if open >= self.max_open && close_one_idle(&mut queue) && self.warnings.is_due() {
            crate::log::warn!(
                most = self.max_open,
                "the gateway closes idle connections early: raise `limits.connections`"
            );
        }

        visitor.hold_slot(self.quota.take(principal)?);
        queue.push_back(Arc::downgrade(visitor));
        Ok(())
    }
}

/// Busy connections move to the back, so that the next search does not begin with the same streams.
fn close_one_idle(queue: &mut VecDeque<Weak<OpenConnection>>) -> bool {
    for _ in 0..queue.len() {
        let Some(visitor) = queue.pop_front().and_then(|visitor| visitor.upgrade()) else { continue };
        if visitor.evict_if_idle() {
            return true;
        }
        queue.push_back(Arc::downgrade(&visitor));
    }

    false
}
