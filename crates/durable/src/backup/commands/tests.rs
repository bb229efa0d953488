//! Fails each request of a move in turn, before or after the request has taken effect.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use process_hub_typed::ChildId;

use super::{Children, Held, Mover, Pulled, Session, Tally, move_store};
use crate::backup::{Maintenance, Pause, VersionPage};
use crate::error::{DurableError, ErrorKind};
use crate::machine::Control;

type Answer<T = ()> = Result<T, DurableError>;

/// A store with one kind, which lists one child on each page.
#[derive(Debug, Default, PartialEq)]
struct Ids(RefCell<BTreeSet<ChildId>>);

impl Ids {
    fn of(ids: &[&str]) -> Self {
        Self(RefCell::new(ids.iter().map(|id| id.parse().unwrap()).collect()))
    }
}

impl Children<DurableError> for &Ids {
    async fn kinds(&self) -> Answer<Vec<String>> {
        Ok(vec!["kind".to_owned()])
    }

    async fn versions(&self, _: &str, after: Option<&ChildId>) -> Answer<VersionPage> {
        let next = self.0.borrow().iter().find(|id| Some(*id) > after).cloned();
        Ok(VersionPage { ids: Vec::from_iter(next.clone()), digest: next.is_some().into(), next })
    }

    async fn erase(&self, _: &str, ids: &[ChildId]) -> Answer {
        self.0.borrow_mut().retain(|id| !ids.contains(id));
        Ok(())
    }
}

struct Bench<'a> {
    old: &'a Ids,
    new: &'a Ids,
    control: RefCell<Control>,
    is_released: Cell<bool>,
    /// The number of the half request that fails, and how many halves have passed.
    failing: usize,
    halves: Cell<usize>,
    now: Cell<Duration>,
}

impl Bench<'_> {
    fn request<T>(&self, effect: impl FnOnce(&mut Control) -> T) -> Answer<T> {
        let travel = || match self.halves.replace(self.halves.get() + 1) == self.failing {
            true => Err(DurableError::new(ErrorKind::Store, "lost")),
            false => Ok(()),
        };
        travel()?;

        let answer = effect(&mut self.control.borrow_mut());
        if self.is_released.get() {
            assert_eq!((self.control.borrow().reason(), self.new), (Some(Maintenance::Moved), self.old));
        }

        travel().map(|()| answer)
    }
}

impl Session<DurableError> for Bench<'_> {
    fn children(&self) -> &impl Children<DurableError> {
        &self.old
    }

    async fn reason(&self) -> Answer<Option<Maintenance>> {
        self.request(|control| control.reason())
    }

    async fn begin(&self, purpose: Maintenance) -> Answer<Held> {
        self.request(|control| control.begin_maintenance(1, purpose))?;
        Ok(Held::new(1, Vec::new(), Vec::new(), Default::default()))
    }

    /// A cut-off node creates a child just before the first mark.
    async fn hold(&self, token: u64, reason: Maintenance) -> Answer {
        self.request(|control| {
            if control.reason() != Some(Maintenance::Moved) {
                self.old.0.borrow_mut().insert("late".parse().unwrap());
            }
            control.hold_maintenance(token, reason);
        })
    }

    async fn end(&self, token: Option<u64>) -> Answer {
        self.request(|control| control.end_maintenance(token))
    }

    async fn renewing<T>(&self, _: &Held, work: impl Future<Output = T>) -> T {
        work.await
    }

    fn note(&self, _: &str) {}
}

impl<'a> Mover<DurableError> for Bench<'a> {
    type Target = &'a Ids;

    fn now(&self) -> Duration {
        self.now.get()
    }

    async fn sleep(&self, span: Duration) {
        self.now.set(self.now.get() + span);
    }

    async fn connect(&self) -> Answer<bool> {
        self.request(|_| true)
    }

    async fn finish_attempts(&self) -> Answer {
        self.request(|_| ())
    }

    async fn open(&self, _: &Pause) -> Answer<&'a Ids> {
        self.request(|_| self.new)
    }

    async fn stream(&self, _: &Held, target: &&'a Ids, _: &[String], _: bool) -> Answer<(Pulled, Tally)> {
        let mut pulled = Pulled::default();
        let mut tally = Tally::default();
        for id in self.old.0.borrow().iter() {
            self.request(|_| target.0.borrow_mut().insert(id.clone()))?;
            pulled.add("kind", 1, &[""; 0]);
            tally.sent("kind", id.as_str());
            tally.answered("kind", 1, 0, &[""; 0]);
        }

        Ok((pulled, tally))
    }

    async fn finish(&self, _: &&'a Ids) -> Answer {
        self.request(|_| self.is_released.set(true))
    }
}

#[test]
fn a_move_releases_only_a_whole_copy_and_reports_a_remaining_mark() {
    let mut outcomes = BTreeSet::new();
    for failing in 0.. {
        let old = Ids::of(&["a", "b"]);
        let new = Ids::of(&["b", "leftover"]);
        let bench = Bench {
            old: &old,
            new: &new,
            control: RefCell::default(),
            is_released: Cell::new(false),
            failing,
            halves: Cell::new(0),
            now: Cell::new(Duration::ZERO),
        };
        let moved = move_store(&bench, &bench)
            .now_or_never()
            .unwrap()
            .map_err(|error| error.to_string());
        let is_marked = bench.control.borrow().reason() == Some(Maintenance::Moved);
        match &moved {
            Ok(children) => assert_eq!((*children, bench.is_released.get()), (3, true)),
            Err(text) => assert_eq!(text.contains("maintenance --end"), is_marked, "{failing}: {text}"),
        }

        outcomes.insert(moved);
        if bench.halves.get() <= failing {
            break;
        }
    }
    assert_eq!(outcomes.len(), 4, "not begun, undone, still marked and finished: {outcomes:?}");
}
