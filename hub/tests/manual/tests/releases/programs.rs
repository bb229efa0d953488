//! Releases of one kind. In each release, `start` and the method `put` have the same parameters, and the child reports
//! the values that those have got.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use process_hub::__private::layer::{decode_request, encode, encode_request};
use process_hub::prelude::*;
use process_hub::release::Release;
use process_hub::{Encoding, HubBuilder};

use super::LONG;
use super::values::{Filter, Invent, Mode, Order, Random};

/// The name and the value of each parameter.
pub(super) type Values = Vec<(String, String)>;

type Sending<'a> = BoxFuture<'a, Result<(), CallError>>;

/// The place of the parameters.
#[derive(Clone, Copy, Debug)]
pub(super) enum Place {
    Start,
    Put,
}

/// One release, without its types. Each seed stands for one list of arguments.
#[derive(Clone, Copy)]
pub(super) struct Program {
    pub(super) name: &'static str,
    pub(super) release: fn() -> Release,
    pub(super) register: fn(HubBuilder) -> HubBuilder,
    pub(super) values: fn(u64) -> Values,
    pub(super) spec: fn(&str, u64) -> ChildSpec,
    /// Calls `put`, or else casts it.
    pub(super) send: for<'a> fn(&'a Hub, &'a str, u64, bool) -> Sending<'a>,
    /// Asks a child for the values of its `start` or its last `put`, and lets it forget them.
    pub(super) take: for<'a> fn(&'a Hub, &'a str) -> BoxFuture<'a, Option<Values>>,
    pub(super) write: fn(Place, u64) -> Vec<u8>,
    pub(super) read: fn(Place, &[u8]) -> Option<Values>,
}

impl Program {
    /// Whether the test lets `next` follow this release, judging only by one place.
    pub(super) fn allows(&self, next: &Self, place: Place) -> bool {
        allows(&(self.release)().describe().unwrap(), &(next.release)(), place)
    }
}

pub(super) fn allows(last: &str, next: &Release, place: Place) -> bool {
    let is_there = |at: &str| at.starts_with("game/args") == matches!(place, Place::Start);
    next.check(last)
        .err()
        .is_none_or(|problems| !problems.list().iter().any(|problem| is_there(&problem.place)))
}

/// Whether each parameter has got the value that the sender gave it, under its name or else in its position, or `None`.
pub(super) fn is_faithful(written: &Values, read: &Values) -> bool {
    read.iter().enumerate().all(|(at, (name, value))| {
        let given = written.iter().find(|(own, _)| own == name).or(written.get(at));
        value == given.map_or("None", |(_, given)| given)
    })
}

macro_rules! values {
    ($($name:ident),*) => { vec![$((stringify!($name).to_owned(), format!("{:?}", $name))),*] };
}

/// Takes the module's name, the marker of `put`, the parameters, the content of its message, and any further items.
macro_rules! program {
    ($module:ident, #[$marker:meta] ($($name:ident: $ty:ty),*), [$($content:tt)*] $(, $item:item)?) => {
        #[allow(unused_imports, unused_parens, unused_variables, clippy::let_unit_value, clippy::unused_unit, reason = "some have no parameter")]
        pub(super) mod $module {
            use super::*;

            struct Game(Option<Values>);

            #[process_hub::child(kind = "game", handover = false)]
            impl Game {
                $($item)?

                fn start($($name: $ty),*) -> Self {
                    Self(Some(values!($($name),*)))
                }

                #[call]
                fn take(&mut self) -> Option<Values> {
                    self.0.take()
                }

                #[$marker]
                fn put(&mut self, $($name: $ty),*) {
                    self.0 = Some(values!($($name),*));
                }
            }

            fn args(seed: u64) -> <Game as Child>::Args {
                let random = &mut Random(seed);
                ($(<$ty>::invent(random)),*)
            }

            fn message(seed: u64) -> GameMessage {
                let ($($name),*) = args(seed);
                GameMessage::Put $($content)*
            }

            fn game(hub: &Hub, id: &str) -> ChildRef<Game> {
                hub.child_ref(id).unwrap().with_timeout(LONG)
            }

            pub(in crate::releases) const PROGRAM: Program = Program {
                name: stringify!($module),
                release: || Release::new().child::<Game>(),
                register: HubBuilder::child::<Game>,
                values: |seed| {
                    let ($($name),*) = args(seed);
                    values!($($name),*)
                },
                spec: |id, seed| ChildSpec::of::<Game>(id, args(seed)).unwrap(),
                send: |hub, id, seed, is_call| {
                    Box::pin(async move {
                        match is_call {
                            true => game(hub, id).call(message(seed)).await.map(drop),
                            false => game(hub, id).cast(message(seed)).await,
                        }
                    })
                },
                take: |hub, id| Box::pin(async move { game(hub, id).take().await.unwrap() }),
                write: |place, seed| match place {
                    Place::Start => encode(&args(seed), usize::MAX).unwrap().to_vec(),
                    Place::Put => encode_request(&message(seed), Game::__MESSAGES, usize::MAX).unwrap().to_vec(),
                },
                read: |place, bytes| match place {
                    Place::Start => {
                        let ($($name),*): <Game as Child>::Args = decode_request(bytes, Game::__START).ok()?.value;
                        Some(values!($($name),*))
                    }
                    Place::Put => match decode_request(bytes, Game::__MESSAGES).ok()?.value {
                        GameMessage::Put $($content)* => Some(values!($($name),*)),
                        GameMessage::Take => None,
                    },
                },
            };
        }
    };
}

macro_rules! programs {
    ($($module:ident: #[$marker:meta] $parameters:tt => $content:tt $(, $item:item)?;)*) => {
        $(program!($module, #[$marker] $parameters, $content $(, $item)?);)*
        pub(super) const ALL: &[Program] = &[$($module::PROGRAM),*];
    };
}

type Note = Option<String>;

programs! {
    none: #[call] () => [];
    note: #[call] (a: Note) => [(a)];
    two_notes: #[call] (a: Note, b: Note) => [{ a, b }];
    second_note: #[call] (b: Note) => [(b)];

    number: #[call] (a: u32) => [(a)];
    number_note: #[call] (a: u32, b: Note) => [{ a, b }];
    number_two_notes: #[call] (a: u32, b: Note, c: Note) => [{ a, b, c }];
    number_text: #[call] (a: u32, b: String) => [{ a, b }];
    number_note_text: #[call] (a: u32, b: Note, c: String) => [{ a, b, c }];
    number_count: #[call] (a: u32, b: Option<u32>) => [{ a, b }];
    note_number: #[call] (b: Note, a: u32) => [{ b, a }];
    renamed: #[call] (z: u32) => [(z)];
    renamed_note: #[call] (z: u32, b: Note) => [{ z, b }];
    renamed_method: #[call(name = "set")] (a: u32) => [(a)];
    aliased_note: #[call(alias = "set")] (a: u32, b: Note) => [{ a, b }];

    order: #[call] (a: Order) => [(a)];
    order_note: #[call] (a: Order, b: Note) => [{ a, b }];
    filter: #[call] (a: Filter) => [(a)];
    filter_note: #[call] (a: Filter, b: Note) => [{ a, b }];
    maybe_order: #[call] (a: Option<Order>) => [(a)];
    maybe_order_note: #[call] (a: Option<Order>, b: Note) => [{ a, b }];
    mode: #[call] (a: Mode) => [(a)];
    mode_note: #[call] (a: Mode, b: Note) => [{ a, b }];

    list: #[call] (a: Vec<u32>) => [(a)];
    list_count: #[call] (a: Vec<u32>, b: Option<u32>) => [{ a, b }];
    lists: #[call] (a: Vec<Vec<u32>>) => [(a)];
    lists_list: #[call] (a: Vec<Vec<u32>>, b: Option<Vec<u32>>) => [{ a, b }];
    map: #[call] (a: BTreeMap<String, u32>) => [(a)];
    map_note: #[call] (a: BTreeMap<String, u32>, b: Note) => [{ a, b }];

    fields_map: #[call(fields)] (a: BTreeMap<String, u32>) => [{ a }];
    tuple_number: #[call(tuple)] (a: u32) => [(a)];
    tuple_number_note: #[call(tuple)] (a: u32, b: Note) => [(a, b)];
    tuple_number_text: #[call(tuple)] (a: u32, b: String) => [(a, b)];
    tuple_number_text_notes: #[call(tuple)] (a: u32, b: String, c: Note, d: Note) => [(a, b, c, d)];
}

// The property test leaves these out, because `write` knows only the default encoding.
program!(bincode_number, #[call] (a: u32), [(a)], const ENCODING: Encoding = Encoding::Bincode;);
program!(bincode_number_note, #[call] (a: u32, b: Note), [{ a, b }], const ENCODING: Encoding = Encoding::Bincode;);
