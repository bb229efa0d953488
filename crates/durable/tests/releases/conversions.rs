//! A higher version hides no loss from the check of a release, and a waiver excuses only its own sort of problem.

use std::collections::BTreeMap;

use bytes::Bytes;
use process_hub_durable::prelude::*;
use process_hub_durable::release::{Release, Types};
use process_hub_durable::{Log, Map, OldState};
use process_hub_typed::ChildError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

trait Form: Default + Serialize + DeserializeOwned + Send + 'static {
    fn convert(old: OldState<'_>) -> Result<Self, ChildError> {
        old.read()
    }
}

macro_rules! forms {
    ($($item:item)*) => {$(#[derive(Default, Serialize, Deserialize)] $item)*};
}

forms! {
    struct Single { loan: Option<String> }
    struct Returned { loan: Option<String>, #[serde(default)] returned: u64 }
    struct Billed { loan: Option<String>, #[serde(default)] paid: Lend }
    struct Returns { loan: Option<String>, #[serde(default)] returns: u64 }
    struct Unconverted { #[serde(default)] loans: Vec<String> }
    struct Converted { loans: Vec<String> }
    struct Both { loan: Option<String>, #[serde(default)] loans: Vec<String> }
    struct Shelves<T> { label: Bytes, width: f32, books: BTreeMap<u32, Vec<Result<T, ()>>> }
    struct Moved { #[serde(default)] last: Single }
    struct Waiting { by_reader: BTreeMap<Option<String>, Vec<u64>> }
    struct Fee { cents: String }
    struct Parsed { cents: u64 }
    #[serde(tag = "type")] enum Paid { #[default] Cash, Card { number: u64 }, Bank { number: u64 } }
    #[serde(tag = "type")] enum Renamed { #[default] Cash, Card { number: u64 }, Bank { #[serde(default)] account: u64 } }
    enum Lend { #[default] Lend }
    enum Shelve<T> { #[default] Lend, Shelve(T) }
}

impl Form for Single {}
impl Form for Returned {}
impl Form for Billed {}
impl Form for Returns {}
impl Form for Unconverted {}
impl Form for Moved {}
impl Form for Waiting {}
impl Form for Fee {}
impl Form for Paid {}
impl Form for Renamed {}
impl<T: Form> Form for Shelves<T> {}

impl Form for Parsed {
    fn convert(old: OldState<'_>) -> Result<Self, ChildError> {
        Ok(Self { cents: old.read::<Fee>()?.cents.parse().unwrap() })
    }
}

impl Form for Converted {
    fn convert(old: OldState<'_>) -> Result<Self, ChildError> {
        Ok(Self { loans: old.read::<Single>()?.loan.into_iter().collect() })
    }
}

impl Form for Both {
    fn convert(old: OldState<'_>) -> Result<Self, ChildError> {
        Ok(Self { loan: None, loans: Converted::convert(old)?.loans })
    }
}

/// A kind with the state `S`, and with `M` as its message and reply. The digits of `V` are 1 if it has retired
/// fields, its `VERSION` and its `READS`.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Book<S, M, const V: u32>(S, #[serde(skip)] std::marker::PhantomData<fn() -> M>);

impl<S: Default, M, const V: u32> Default for Book<S, M, V> {
    fn default() -> Self {
        Self(S::default(), std::marker::PhantomData)
    }
}

impl<S: Form, M: Default + Serialize + DeserializeOwned + Send + 'static, const V: u32> Durable for Book<S, M, V> {
    const KIND: &'static str = "book";
    const ROWS: bool = true;
    const RETIRED_FIELDS: &'static [&'static str] = if V < 100 { &[] } else { &["loan", "returned"] };
    const VERSION: u32 = V / 10 % 10;
    const READS: u32 = V % 10;
    type Message = M;
    type Query = ();
    type Reply = M;

    async fn handle(&mut self, message: M, _: &mut Turn<Self>) -> M {
        message
    }

    fn query(&self, (): ()) -> M {
        M::default()
    }

    fn migrate_state(old: OldState<'_>) -> Result<Self, ChildError> {
        S::convert(old).map(|state| Self(state, std::marker::PhantomData))
    }
}

fn state<S: Form, const V: u32>() -> Release {
    Release::new().kind(Types::<Book<S, Lend, V>>::new().log(Log::<u8>::new("history")))
}

fn rows<R: Form>(map: Map<u32, R>) -> Release {
    Release::new().kind(Types::<Book<Single, Lend, 0>>::new().map(map))
}

fn queue<R: Form>(version: u32) -> Map<u32, R> {
    Map::new("queue").version(version)
}

fn methods<M: Default + Serialize + DeserializeOwned + Send + 'static>() -> Release {
    Release::new().kind(Types::<Book<Single, M, 0>>::new())
}

fn assert_rejected(last: &Release, this: &Release, problem: &str) {
    let problems = this.check(&last.describe().unwrap()).unwrap_err().to_string();
    assert!(problems.contains(problem), "{problems} lacks {problem}");
}

fn assert_accepted(last: &Release, this: &Release) {
    assert_eq!(this.check(&last.describe().unwrap()), Ok(()));
}

#[test]
fn a_conversion_must_read_each_stored_field() {
    for (last, this, field) in [
        (state::<Single, 1>(), state::<Unconverted, 22>(), "state.loan"),
        (state::<Returned, 0>(), state::<Returns, 11>(), "state.returned"),
        (state::<Shelves<Returned>, 0>(), state::<Shelves<Returns>, 11>(), "state.books[][]::Ok.returned"),
        (state::<Returned, 0>(), state::<Single, 11>(), "state.returned"),
        (state::<Single, 0>(), state::<Moved, 11>(), "state.loan"),
        (rows(queue::<Single>(0)), rows(queue::<Unconverted>(1)), "map/queue.loan"),
    ] {
        // No waiver helps, because the nodes would refuse the turn.
        let place = format!("book/{field}");
        let this = this.one_way("book").retired(&place);
        assert_rejected(&last, &this, &format!("{place}: this release would lose this field, so its nodes may refuse"));
    }
    assert_accepted(&state::<Single, 1>(), &state::<Unconverted, 122>().one_way("book"));
    assert_accepted(&state::<Shelves<Returned>, 0>(), &state::<Shelves<Returns>, 111>().one_way("book"));

    // The conversion is still the one for version 0.
    let last = state::<Converted, 11>();
    let this = state::<Converted, 22>().one_way("book");
    assert_rejected(&last, &this, "book/state.loans: this release would lose this field");
    assert_accepted(&last, &this.retired("book/state.loans"));

    assert_accepted(&state::<Waiting, 0>(), &state::<Waiting, 11>().one_way("book/state"));
}

#[test]
fn a_removed_field_must_be_retired_by_the_kind() {
    let last = state::<Returned, 0>();
    let remedy = "list `returned` in the kind's `RETIRED_FIELDS`";
    assert_rejected(&last, &state::<Single, 0>().retired("book/state.returned"), remedy);
    assert_accepted(&last, &state::<Single, 100>());
}

#[test]
fn an_announced_field_of_an_item_needs_a_blank_default() {
    let problem = "book/state.books[][]::Ok.paid: the last release may refuse a turn that changes an item";
    assert_rejected(&state::<Shelves<Single>, 0>(), &state::<Shelves<Billed>, 1>(), problem);
    assert_accepted(&state::<Shelves<Single>, 0>(), &state::<Shelves<Returned>, 1>());
    assert_accepted(&state::<Single, 0>(), &state::<Billed, 1>());
}

#[test]
fn a_release_does_not_both_remove_and_add_a_field() {
    let this = state::<Returns, 100>().ignorable("book/state.returns");
    assert_rejected(&state::<Returned, 0>(), &this, "book/state.returned: the last release would take a new field");
}

#[test]
fn a_conversion_runs_on_each_sample() {
    let last = state::<Shelves<Paid>, 0>()
        .sample(&Paid::Card { number: 1 })
        .sample(&Paid::Bank { number: 2 });
    let this = state::<Shelves<Renamed>, 11>().sample(&Renamed::Cash).one_way("book/state");
    assert_rejected(&last, &this, "book/state.books[][]::Ok.number: this release would lose this field");
    assert_accepted(&last, &state::<Shelves<Paid>, 11>().sample(&Paid::Cash).one_way("book/state"));
}

#[test]
fn a_conversion_that_needs_real_values_takes_them_from_samples() {
    let this = rows(queue::<Parsed>(1).migrate(Parsed::convert)).one_way("book/map/queue");
    let last = rows(queue::<Fee>(0));
    assert_rejected(&last, &this, "`migrate` has panicked for a value of version 0. The test invents its values");
    assert_accepted(&last.sample(&Fee { cents: "250".to_owned() }), &this);
}

#[test]
fn a_new_shape_needs_a_version_that_the_last_release_refuses() {
    let last = state::<Single, 1>();
    let remedy = "needs a `VERSION` above the last release's `READS`, which is 1";
    for this in [state::<Converted, 11>(), state::<Converted, 12>(), state::<Both, 12>()] {
        assert_rejected(&last, &this.one_way("book"), remedy);
    }
    assert_rejected(
        &last,
        &state::<Converted, 22>(),
        "version 2: give up the rollback with `.one_way(\"book/state\")`",
    );
    // The unchanged log needs no waiver.
    assert_accepted(&last, &state::<Converted, 22>().one_way("book/state"));
    // Without a conversion, a release can use one field and announce the next.
    assert_accepted(&last, &state::<Returned, 12>());

    let last = rows(queue::<Single>(0).reads(1));
    let converted = |version| rows(queue::<Converted>(version).reads(2).migrate(Converted::convert));
    assert_rejected(&last, &converted(1), "needs a `version` above the last release's `reads`, which is 1");
    assert_rejected(&last, &converted(2), "book/map/queue: the last release refuses version 2");
    assert_accepted(&last, &converted(2).one_way("book/map/queue"));
}

#[test]
fn a_failed_conversion_is_named_with_its_version_and_cause() {
    let failure = "`migrate_state` has failed for its state of version 1 (";
    assert_rejected(&state::<Single, 11>(), &state::<Shelves<Single>, 22>(), failure);
    assert_rejected(&state::<Single, 11>(), &state::<Shelves<Single>, 22>(), "missing field `label`");
    let this = rows(queue::<Shelves<Single>>(1).migrate(|old| old.read()));
    assert_rejected(&rows(queue::<Single>(0)), &this, "`migrate` has failed");
}

#[test]
fn a_waiver_excuses_only_its_own_sort_of_problem() {
    let announced = methods::<Shelve<u32>>().unused("book/message::Shelve");
    assert_accepted(&methods::<Lend>(), &announced);
    let widened = methods::<Shelve<u64>>().unused("book/message::Shelve");
    assert_rejected(&announced, &widened, "book/message::Shelve: this release writes u64");
    let extended = state::<Returned, 0>().one_way("book/state");
    assert_rejected(&state::<Single, 0>(), &extended, "book/state.returned: may the last release ignore");
}
