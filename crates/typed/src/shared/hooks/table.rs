//! The table of registered handlers. Once the hub is open, only the driver writes it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use litemap::LiteMap;
use process_hub_core::hook::HookKind;

use crate::instance::catch_panic;
use crate::shared::hooks::{Change, HandlerInfo, HookError, HookHandler};

/// The handlers of a hub on this node.
#[derive(Default)]
pub(crate) struct Hooks {
    /// The handlers of each kind, in the order in which they run.
    handlers: RwLock<LiteMap<HookKind, Arc<[HookHandler]>>>,
    /// One bit for each kind that has handlers.
    kind_mask: AtomicU64,
    /// Whether the driver has taken the table over.
    is_driver_owned: Mutex<bool>,
}

impl Hooks {
    /// Whether there are handlers of this kind. Costs one atomic load.
    pub(crate) fn has_handlers(&self, kind: HookKind) -> bool {
        self.kind_mask.load(Ordering::Acquire) & bit(kind) != 0
    }

    pub(crate) fn of(&self, kind: HookKind) -> Arc<[HookHandler]> {
        let handlers = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
        handlers.get(&kind).cloned().unwrap_or_default()
    }

    pub(crate) fn list(&self) -> Vec<HandlerInfo> {
        let handlers = self.handlers.read().unwrap_or_else(PoisonError::into_inner);
        let of_kind = |(kind, handlers): (&HookKind, &Arc<[HookHandler]>)| {
            let info =
                |handler: &HookHandler| HandlerInfo { kind: *kind, id: handler.id.clone(), priority: handler.priority };
            handlers.iter().map(info).collect::<Vec<_>>()
        };
        handlers.iter().flat_map(of_kind).collect()
    }

    /// Makes a change at once while the hub is being built. Afterwards returns the change, for the driver to make.
    pub(crate) fn change_before_open(&self, change: Change) -> Result<Result<(), HookError>, Change> {
        let is_driven = self.is_driver_owned.lock().unwrap_or_else(PoisonError::into_inner);
        if *is_driven { Err(change) } else { Ok(self.change(change)) }
    }

    pub(crate) fn hand_to_driver(&self) {
        *self.is_driver_owned.lock().unwrap_or_else(PoisonError::into_inner) = true;
    }

    pub(crate) fn change(&self, change: Change) -> Result<(), HookError> {
        match change {
            Change::Register(kind, group) => {
                let registered = self.register(kind, &group);
                discard(group);
                registered
            }
            Change::Cancel(kind, ids) => {
                let before = self.of(kind);
                self.put(kind, before.iter().filter(|handler| !ids.contains(&handler.id)).cloned().collect());
                discard(before);
                Ok(())
            }
        }
    }

    fn register(&self, kind: HookKind, group: &[HookHandler]) -> Result<(), HookError> {
        if let Some(wrong) = group.iter().find(|handler| !handler.fits_kind(kind)) {
            return Err(HookError::WrongKind { kind, id: wrong.id.clone() });
        }

        let mut all = self.of(kind).to_vec();
        let mut taken: BTreeSet<_> = all.iter().map(|handler| handler.id.clone()).collect();
        let ids: Vec<_> = group
            .iter()
            .map(|handler| &handler.id)
            .filter(|id| !taken.insert((*id).clone()))
            .collect();
        if !ids.is_empty() {
            return Err(HookError::AlreadyRegistered { kind, ids: ids.into_iter().cloned().collect() });
        }

        all.extend_from_slice(group);
        // The sort is stable, so handlers of equal priority stay in the order of their registration.
        all.sort_by_key(|handler| std::cmp::Reverse(handler.priority));
        self.put(kind, all);
        Ok(())
    }

    /// Drops all handlers when the hub has ended. They may hold a handle to the hub, and that cycle would leak it.
    pub(crate) fn release_handlers(&self) {
        let all = std::mem::take(&mut *self.handlers.write().unwrap_or_else(PoisonError::into_inner));
        self.kind_mask.store(0, Ordering::Release);
        discard(all);
    }

    fn put(&self, kind: HookKind, all: Vec<HookHandler>) {
        let mut handlers = self.handlers.write().unwrap_or_else(PoisonError::into_inner);
        if all.is_empty() {
            self.kind_mask.fetch_and(!bit(kind), Ordering::Release);
            handlers.remove(&kind);
        } else {
            handlers.insert(kind, all.into());
            self.kind_mask.fetch_or(bit(kind), Ordering::Release);
        }
    }
}

/// Drops handlers and catches panics, because dropping the last reference runs the user's destructors.
pub(crate) fn discard<T>(handlers: T) {
    let _ = catch_panic(|| drop(handlers));
}

fn bit(kind: HookKind) -> u64 {
    1 << (kind as u32 % u64::BITS)
}

impl fmt::Debug for Hooks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.list()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handler(id: &str, priority: i32) -> HookHandler {
        HookHandler::new(id, |_, _| async {}).priority(priority)
    }

    fn ids(hooks: &Hooks, kind: HookKind) -> Vec<String> {
        hooks.of(kind).iter().map(|handler| handler.id.to_string()).collect()
    }

    #[test]
    fn handlers_sort_by_priority_then_registration() {
        let hooks = Hooks::default();
        let kind = HookKind::ChildRegistered;
        assert!(!hooks.has_handlers(kind));

        hooks
            .change(Change::Register(kind, vec![handler("b", 0), handler("low", -1), handler("a", 0)]))
            .unwrap();
        hooks
            .change(Change::Register(kind, vec![handler("high", 9), handler("c", 0)]))
            .unwrap();
        assert_eq!(ids(&hooks, kind), ["high", "b", "a", "c", "low"]);
        assert!(hooks.has_handlers(kind) && !hooks.has_handlers(HookKind::ChildUnregistered));
    }

    #[test]
    fn a_duplicate_refuses_the_group() {
        let hooks = Hooks::default();
        let kind = HookKind::ChildRegistered;
        hooks.change(Change::Register(kind, vec![handler("a", 0)])).unwrap();

        let refused = hooks.change(Change::Register(kind, vec![handler("b", 0), handler("a", 0)]));
        assert_eq!(refused, Err(HookError::AlreadyRegistered { kind, ids: vec!["a".into()] }));
        let refused = hooks.change(Change::Register(kind, vec![handler("c", 0), handler("c", 0)]));
        assert_eq!(refused, Err(HookError::AlreadyRegistered { kind, ids: vec!["c".into()] }));
        assert_eq!(ids(&hooks, kind), ["a"]);

        // The same id is allowed for another kind.
        hooks
            .change(Change::Register(HookKind::PreNodeJoin, vec![handler("a", 0)]))
            .unwrap();
        assert_eq!(hooks.list().len(), 2);
    }

    #[test]
    fn cancelling_unknown_ids_is_harmless() {
        let hooks = Hooks::default();
        let kind = HookKind::ChildRegistered;
        hooks.change(Change::Cancel(kind, vec!["nobody".into()])).unwrap();
        hooks
            .change(Change::Register(kind, vec![handler("a", 0), handler("b", 0)]))
            .unwrap();
        hooks.change(Change::Cancel(kind, vec!["a".into(), "nobody".into()])).unwrap();
        assert_eq!(ids(&hooks, kind), ["b"]);

        hooks.change(Change::Cancel(kind, vec!["b".into()])).unwrap();
        assert!(!hooks.has_handlers(kind) && hooks.list().is_empty());
    }

    #[test]
    fn alter_handlers_fit_only_the_alter_hook() {
        let hooks = Hooks::default();
        let alter = || HookHandler::alter("x", |_, spec| async { spec });
        let refused = hooks.change(Change::Register(HookKind::ChildRegistered, vec![alter()]));
        assert_eq!(refused, Err(HookError::WrongKind { kind: HookKind::ChildRegistered, id: "x".into() }));

        let refused = hooks.change(Change::Register(HookKind::ChildDataAlter, vec![handler("x", 0)]));
        assert_eq!(refused, Err(HookError::WrongKind { kind: HookKind::ChildDataAlter, id: "x".into() }));
        hooks.change(Change::Register(HookKind::ChildDataAlter, vec![alter()])).unwrap();
    }
}
