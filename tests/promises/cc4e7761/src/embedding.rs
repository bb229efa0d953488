//! Embedded nodes: their watches, their TLS, and the scenarios that simulate their children.

use std::path::PathBuf;
use std::time::Duration;

use process_hub::core::Time;
use process_hub::core::id::RequestId;
use process_hub::core::links::LinkId;
use process_hub::{CallRefusal, ChildId, ChildSpec, EndReason, NodeId};
use process_hub_embed::conformance::{Conformance, Failure, Rule, Scenario, Summary};
use process_hub_embed::{
    BoxError, Children, Embedded, Identity, IdentityError, Instance, NoChildren, Setup, SocketEvent, Sockets, Tcp, Tls,
    TlsError, TlsFiles, WatchChanges,
};
use promise_4e9edfe::{any, fields, signatures, structs, variants};

struct Rooms;

impl Children for Rooms {
    type Child = u8;

    fn start(&mut self, _instance: &Instance) -> Result<u8, BoxError> {
        any()
    }

    fn handle(&mut self, _child: &mut u8, _message: &[u8]) -> Result<Vec<u8>, BoxError> {
        any()
    }

    fn save(&mut self, _child: &mut u8) -> Result<Vec<u8>, BoxError> {
        any()
    }

    fn load(&mut self, _child: &mut u8, _state: &[u8]) -> Result<(), BoxError> {
        any()
    }

    fn update_watches(&mut self, _child: &mut u8, _changes: &mut WatchChanges) {}

    fn watch_ended(&mut self, _child: &mut u8, _id: ChildId, _reason: EndReason) {}
}

/// Has only the methods that a scenario must have.
struct Minimal;

impl Scenario for Minimal {
    type Children = Rooms;
    type State = u32;

    fn children(&mut self, _node: &NodeId) -> Rooms {
        any()
    }

    fn message(&mut self, _child: &ChildId, _choice: u8, _bytes: &[u8]) -> Vec<u8> {
        any()
    }

    fn state(&self, _child: &u8) -> u32 {
        any()
    }
}

type Event = SocketEvent<'static>;

variants! {
    Event { Secured(LinkId, [u8; 32], Option<&'static [NodeId]>), Untrusted(LinkId, &'static str) }
    Rule { StateChanged, Scenario, Child }
}

structs! {
    TlsFiles { certificate: PathBuf, key: PathBuf, authority: PathBuf }
}

fields! {
    Identity { node: NodeId }
}

signatures! {
    Minimal::spec(&mut Minimal, ChildId) -> Result<ChildSpec, BoxError>;
    Minimal::frame(&mut Minimal, Time, &mut Rooms, &mut u8) -> Result<(), BoxError>;
    Minimal::check(&mut Minimal, &Instance, &u8) -> Result<(), BoxError>;
    Minimal::replied(&mut Minimal, &ChildId, &[u8], Result<&[u8], &CallRefusal>) -> Result<(), BoxError>;
    Conformance::simulate(&Conformance, fn() -> Minimal) -> Result<Summary, Failure>;
    Summary::aborted_moves(&Summary) -> u64;
    Embedded::call_or_start(&mut Embedded<()>, ChildSpec, Vec<u8>, Duration) -> RequestId;
    Embedded::watch(&mut Embedded<()>, ChildId) -> RequestId;
    WatchChanges::watch(&mut WatchChanges, ChildId) -> ();
    WatchChanges::unwatch(&mut WatchChanges, ChildId) -> ();
    Tls::new(Tcp, TlsFiles, &Setup) -> Result<Tls, TlsError>;
    Tls::get_mut(&mut Tls) -> &mut Tcp;
    TlsFiles::in_dir(&str) -> TlsFiles;
    Identity::of_certificate(&[u8]) -> Result<Vec<Identity>, IdentityError>;
}

const NO_CHILDREN: NoChildren = NoChildren::new();

fn no_children() -> impl Children + Copy + Default {
    NO_CHILDREN
}

fn any_sockets_with_tls<S: Sockets>(sockets: Tls<S>) -> impl Sockets {
    sockets
}
