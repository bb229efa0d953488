//! The look-ups of host names. The system's resolver blocks, so each runs on a thread.

use std::borrow::ToOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::vec::Vec;

use mio::Waker;
use process_hub_core::config::limits;
use process_hub_core::driver::SearchEvent;
use process_hub_core::id::Addr;
use process_hub_core::links::LinkId;

use crate::SocketEvent;

type Found = io::Result<Vec<SocketAddr>>;

/// The use of a name's addresses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Report,
    Connect,
}

#[derive(Debug)]
pub(super) struct Names {
    waker: Arc<Waker>,
    sender: Sender<(Addr, Found)>,
    results: Receiver<(Addr, Found)>,
    /// The links that wait for each running look-up. A name has one at a time, since none can be cancelled.
    running: BTreeMap<Addr, BTreeMap<LinkId, Purpose>>,
    /// The names that have been looked up, and those whose first look-up is not reported yet.
    known: BTreeSet<Addr>,
    unreported: Vec<Addr>,
}

impl Names {
    pub(super) fn new(waker: Waker) -> Self {
        let (sender, results) = mpsc::channel();
        Self {
            waker: Arc::new(waker),
            sender,
            results,
            running: BTreeMap::new(),
            known: BTreeSet::new(),
            unreported: Vec::new(),
        }
    }

    pub(super) fn begin(&mut self, link: LinkId, name: &str, purpose: Purpose) {
        let name = Addr::new(name);
        if self.known.len() < limits::MEMBERS && self.known.insert(name.clone()) {
            self.unreported.push(name.clone());
            drop(self.waker.wake());
        }

        if !self.running.contains_key(&name)
            && let Err(error) = self.spawn(name.clone())
        {
            drop(self.sender.send((name.clone(), Err(error))));
            drop(self.waker.wake());
        }
        self.running.entry(name).or_default().insert(link, purpose);
    }

    fn spawn(&self, name: Addr) -> io::Result<()> {
        if self.running.len() >= limits::MEMBERS {
            return Err(io::Error::other("too many look-ups are running: do the name servers answer?"));
        }

        let sender = self.sender.clone();
        let waker = self.waker.clone();
        let look_up = move || {
            let found = name.to_socket_addrs().map(Iterator::collect);
            drop(sender.send((name, found)));
            drop(waker.wake());
        };
        thread::Builder::new().name("look-up".to_owned()).spawn(look_up).map(drop)
    }

    pub(super) fn cancel(&mut self, link: LinkId) {
        for links in self.running.values_mut() {
            links.remove(&link);
        }
    }

    /// Reports the facts for the node's search, and returns a finished look-up with its links.
    pub(super) fn poll(
        &mut self,
        report: &mut dyn FnMut(SocketEvent<'_>),
    ) -> Option<(BTreeMap<LinkId, Purpose>, Found)> {
        for seed in self.unreported.drain(..) {
            report(SocketEvent::Search(SearchEvent::LookingUp { seed }));
        }

        let (seed, found) = self.results.try_recv().ok()?;
        let links = self.running.remove(&seed).unwrap_or_default();
        report(SocketEvent::Search(match found.as_deref() {
            Ok([_, ..]) => SearchEvent::Resolved { seed },
            _ => SearchEvent::LookUpFailed { seed },
        }));
        Some((links, found))
    }
}
