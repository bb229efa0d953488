//! Registers and cancels groups of hook handlers, starts children, and compares the hub with a reference model: which
//! handlers run and in which order, which spec is passed to each alter handler (a handler that may modify a child's
//! spec), and which registrations are rejected. The declared spec must not change. Some handlers hang, panic or return
//! a wrong spec.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arbitrary::Unstructured;
use process_hub_typed::core::hook::HookKind;
use process_hub_typed::core::spec::{ChildSpec, MetaValue};
use process_hub_typed::{HandlerInfo, HookError, HookHandler, Hub};

/// The hook kinds that one start triggers, in order.
const KINDS: [HookKind; 4] =
    [HookKind::PreChildrenStart, HookKind::ChildDataAlter, HookKind::PostChildrenStart, HookKind::ChildRegistered];

/// A handler's behaviour after it has recorded its call.
#[derive(Clone, Copy, Debug)]
enum Behavior {
    /// Returns normally. A handler that alters specs also appends its id to the spec's `by` metadata.
    Ends,
    Hangs,
    Panics,
    /// A handler that alters specs returns the spec of a different child.
    Swaps,
}

/// A handler in the reference model.
#[derive(Clone, Debug)]
struct ModelHandler {
    id: String,
    priority: i32,
    alters: bool,
    behavior: Behavior,
}

/// One entry per handler call: the kind, the handler's id and, for an alter handler, the `by` metadata it received.
type Notes = Arc<Mutex<Vec<String>>>;

fn by(spec: &ChildSpec) -> String {
    match spec.metadata.get("by") {
        Some(MetaValue::Text(text)) => text.to_string(),
        _ => String::new(),
    }
}

fn note(notes: &Notes, kind: HookKind, id: &str, given: &str) {
    notes
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push(format!("{kind} {id} {given}"));
}

impl ModelHandler {
    fn draw(bytes: &mut Unstructured<'_>, kind: HookKind, panics: bool) -> Self {
        let mut below = |end: u8| bytes.int_in_range(0..=end).unwrap_or(0);
        let alters = (kind == HookKind::ChildDataAlter) != (below(15) == 15);
        let behavior = match below(7) {
            1 => Behavior::Hangs,
            2 if panics => Behavior::Panics,
            3 if alters => Behavior::Swaps,
            _ => Behavior::Ends,
        };

        Self {
            id: format!("h{}", below(7)),
            priority: i32::from(below(4)) - 2,
            alters,
            behavior,
        }
    }

    fn handler(&self, kind: HookKind, notes: &Notes, other: &ChildSpec) -> HookHandler {
        let notes = notes.clone();
        let id = self.id.clone();
        let behavior = self.behavior;
        let other = other.clone();
        let handler = if self.alters {
            HookHandler::alter(&self.id, move |_, mut spec: ChildSpec| {
                note(&notes, kind, &id, &by(&spec));
                let id = id.clone();
                let other = other.clone();
                async move {
                    misbehave(behavior).await;
                    spec.metadata = spec.metadata.clone().with("by", &(by(&spec) + &id));
                    if matches!(behavior, Behavior::Swaps) { other } else { spec }
                }
            })
        } else {
            HookHandler::new(&self.id, move |_, _| {
                note(&notes, kind, &id, "");
                misbehave(behavior)
            })
        };

        handler.priority(self.priority).timeout(Duration::from_millis(10))
    }
}

async fn misbehave(behavior: Behavior) {
    match behavior {
        Behavior::Hangs => std::future::pending().await,
        Behavior::Panics => panic!("a handler that was told to"),
        Behavior::Ends | Behavior::Swaps => {}
    }
}

/// The handlers of each kind, in the order in which they run.
#[derive(Default)]
struct Reference(BTreeMap<HookKind, Vec<ModelHandler>>);

impl Reference {
    fn register(&mut self, kind: HookKind, group: &[ModelHandler]) -> Result<(), HookError> {
        if let Some(wrong) = group.iter().find(|known| known.alters != (kind == HookKind::ChildDataAlter)) {
            return Err(HookError::WrongKind { kind, id: wrong.id.as_str().into() });
        }

        let mut taken: BTreeSet<&str> = self.0.get(&kind).into_iter().flatten().map(|known| &*known.id).collect();
        let twice = group
            .iter()
            .filter(|known| !taken.insert(&known.id))
            .map(|known| known.id.as_str().into());
        let ids: Vec<_> = twice.collect();
        if !ids.is_empty() {
            return Err(HookError::AlreadyRegistered { kind, ids });
        }

        let all = self.0.entry(kind).or_default();
        for known in group {
            // Insert after all handlers of equal or higher priority.
            let at = all
                .iter()
                .position(|other| other.priority < known.priority)
                .unwrap_or(all.len());
            all.insert(at, known.clone());
        }

        Ok(())
    }

    fn cancel(&mut self, kind: HookKind, ids: &[String]) {
        self.0.entry(kind).or_default().retain(|known| !ids.contains(&known.id));
    }

    fn list(&self) -> Vec<(HookKind, String, i32)> {
        let infos = self
            .0
            .iter()
            .flat_map(|(kind, all)| all.iter().map(|known| (*kind, known.id.clone(), known.priority)));
        infos.collect()
    }

    /// The notes that the handlers should record during one start.
    fn start(&self) -> Vec<String> {
        let mut given = String::new();
        let mut notes = Vec::new();
        for kind in KINDS {
            for known in self.0.get(&kind).into_iter().flatten() {
                notes.push(format!("{kind} {} {}", known.id, if known.alters { &given } else { "" }));
                if known.alters && matches!(known.behavior, Behavior::Ends) {
                    given += &known.id;
                }
            }
        }

        notes
    }
}

/// Checks one fuzz input on a fresh hub. `child` builds the spec for a child name. If `panics` is set, some handlers
/// panic.
pub async fn run(hub: &Hub, bytes: &[u8], panics: bool, child: impl Fn(&str) -> ChildSpec) {
    let mut bytes = Unstructured::new(bytes);
    let notes = Notes::default();
    let mut reference = Reference::default();
    let other = child("other");
    for turn in 0..40 {
        if bytes.is_empty() {
            break;
        }

        let kind = *bytes.choose(&KINDS).unwrap_or(&KINDS[0]);
        match bytes.int_in_range(0..=4).unwrap_or(0) {
            0..=2 => {
                let size = bytes.int_in_range(1..=3).unwrap_or(1);
                let group: Vec<_> = (0..size).map(|_| ModelHandler::draw(&mut bytes, kind, panics)).collect();
                let handlers = group.iter().map(|known| known.handler(kind, &notes, &other));
                let was = hub.hooks().register(kind, handlers).await;
                assert_eq!(was, reference.register(kind, &group), "{group:?}");
            }
            3 => {
                let ids: Vec<_> = (0..2).map(|_| format!("h{}", bytes.int_in_range(0..=7).unwrap_or(0))).collect();
                hub.hooks()
                    .cancel(kind, ids.iter().map(String::as_str))
                    .await
                    .expect("the hub runs");
                reference.cancel(kind, &ids);
            }
            _ => {
                let spec = child(&format!("c{turn}"));
                let declared = spec.clone();
                hub.start_child(spec).await.expect("the hub runs").expect("the child starts");

                // Paused time advances only when all tasks are idle, so this sleep lets all handlers finish.
                tokio::time::sleep(Duration::from_secs(10)).await;
                let noted = std::mem::take(&mut *notes.lock().unwrap_or_else(PoisonError::into_inner));
                assert_eq!(noted, reference.start(), "{:?}", reference.0);

                let is = hub
                    .child(&declared.id)
                    .lookup()
                    .and_then(|lookup| lookup.spec)
                    .expect("the child is declared");
                assert_eq!(*is, declared, "the declared spec is unchanged");
            }
        }

        let listed = |info: HandlerInfo| (info.kind, info.id.to_string(), info.priority);
        assert_eq!(hub.hooks().list().into_iter().map(listed).collect::<Vec<_>>(), reference.list());
    }
}
