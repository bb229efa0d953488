//! The problems that the test reports for ordinary kinds, with their places and remedies.

use std::process::Command;

use process_hub::__private::release::describe_after;
use process_hub::prelude::*;
use process_hub::release::Release;
use process_hub::{ChildAddress, Encoding, OldArgs};
use serde::{Deserialize, Serialize};

use super::programs::{self, Program};

#[track_caller]
fn assert_rejected(last: &str, this: &Release, problem: &str) {
    let problems = this.check(last).err().map(|it| it.to_string()).unwrap_or_default();
    assert!(problems.contains(problem), "{problems:?} lacks {problem}");
}

fn described(release: &Release) -> String {
    release.describe().unwrap()
}

fn release(program: Program) -> Release {
    (program.release)()
}

/// Defines the kind `game`, as a module with the function `release`.
macro_rules! game {
    ($module:ident $(($($option:tt)*))? { $($field:tt)* } { $($item:tt)* }) => {
        #[allow(dead_code, reason = "only the types matter")]
        mod $module {
            use super::*;

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Game { $($field)* }

            #[process_hub::child(kind = "game" $(, $($option)*)?)]
            impl Game { $($item)* }

            pub(super) fn release() -> Release {
                Release::new().child::<Game>()
            }
        }
    };
}

#[test]
fn each_rejection_names_its_place_and_its_remedy() {
    macro_rules! rejections {
        ($($last:ident => $this:ident: $problem:literal,)*) => {$(
            assert_rejected(&described(&release(programs::$last::PROGRAM)), &release(programs::$this::PROGRAM), $problem);
        )*};
    }

    rejections! {
        map => map_note: "game/message::put: a value of `a` could be confused with several arguments: keep the parameters",
        // The marks of a call resolve this confusion, but the message of a timer has none.
        filter => filter_note: "game/message::put: a value of `a` could be confused with several arguments",
        lists => lists_list: "game/args: a value of `a` could be confused",
        number => number_text: "game/args.b: this release needs this parameter, which the last release omits: only a last",
        number_text => number: "game/message::put.b: the last release needs this parameter",
        number_text => number: "game/message::put.b: the last release requires this argument, so this release refuses",
        number_note => number_note_text: "game/message::put.c: this release requires this argument, so the last release refuses",
        number => renamed_note: "game/message::put: a node finds the only argument among several by its name: keep `a` first",
        number_note => note_number: "game/args.a: this parameter is written by its position",
        number_note => number_count: "game/args.1: the last release writes text, and this release reads u32",
        number => tuple_number_note: "game/message::put: only one release has the option `tuple`",
        bincode_number => bincode_number_note: "game/args: bincode has no names",
        bincode_number => number_note: "game/message::put: bincode has no names",
    }
}

#[test]
fn a_removed_position_is_remembered_through_later_releases() {
    let [with_note, without, with_count] =
        [programs::number_note::PROGRAM, programs::number::PROGRAM, programs::number_count::PROGRAM].map(release);
    let mut last = described(&with_note);
    for _ in 0..2 {
        assert_eq!(without.check(&last), Ok(()));
        last = describe_after(&without, &last).unwrap();
    }

    assert_rejected(&last, &with_count, "game/args.b: this parameter would get the stored values of the removed `b`");
    assert_rejected(&last, &with_count, "game/message::put.b: this parameter would get the stored values");
    assert_eq!(with_count.retired("game/args.b").retired("game/message::put.b").check(&last), Ok(()));

    // The same parameter may come back, and then its position is taken again.
    assert_eq!(with_note.check(&last), Ok(()));
    assert_eq!(describe_after(&with_note, &last).unwrap(), described(&with_note));

    // Another parameter of the same type would read the old values without an error.
    let last = describe_after(&release(programs::none::PROGRAM), &described(&release(programs::note::PROGRAM)));
    assert_rejected(&last.unwrap(), &release(programs::second_note::PROGRAM), "the removed `a`");
}

/// The variable is global to a process, so this test records in a second process.
#[test]
fn recording_a_release_keeps_the_removed_positions_of_its_file() {
    const FILE: &str = "RELEASE_FILE";
    if let Some(file) = std::env::var_os(FILE) {
        return release(programs::number::PROGRAM).assert_follows(file);
    }

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, described(&release(programs::number_note::PROGRAM))).unwrap();
    let recording = Command::new(std::env::current_exe().unwrap())
        .arg("recording_a_release_keeps_the_removed_positions")
        .env(FILE, file.path())
        .env("PROCESS_HUB_RECORD_RELEASE", "1")
        .output();
    assert!(recording.unwrap().status.success());

    let recorded = std::fs::read_to_string(&file).unwrap();
    assert_rejected(&recorded, &release(programs::number_count::PROGRAM), "the removed `b`");
}

/// The nodes of such a release read only their own layout.
#[test]
fn a_description_without_parameters_allows_no_new_layout() {
    let last = described(&release(programs::number::PROGRAM)).replace("\"parameters\"", "\"unknown\"");
    assert_eq!(release(programs::number::PROGRAM).check(&last), Ok(()));
    assert_rejected(&last, &release(programs::number_note::PROGRAM), "this release writes a struct, and the last");
}

game!(stateless(handover = false) { score: u32 } {});
game!(whole(handover) { score: u32 } {});
game!(leveled(handover) { score: u32, level: u32 } {});
game!(defaulted(handover) { score: u32, #[serde(default)] level: u32 } {});
game!(only_score(handover(only(score))) { score: u32, level: u32 } {});
game!(own { score: u32 } {
    fn prepare_handover(&mut self) -> Result<Option<State>, ChildError> {
        State::of(&self.score).map(Some)
    }

    fn accept_handover(&mut self, state: State) -> Result<(), ChildError> {
        state.read().map(|score| self.score = score)
    }
});

#[test]
fn the_state_of_a_handover_is_checked() {
    let last = described(&whole::release());
    assert_eq!(defaulted::release().check(&last), Ok(()));
    assert_rejected(&last, &leveled::release(), "game/state.level: this release needs this field");
    assert_rejected(
        &last,
        &only_score::release(),
        "game/state: the last release writes a struct, and this release reads u32",
    );
    assert_rejected(&last, &stateless::release(), "game/state: this release takes no state");
    assert_rejected(
        &described(&stateless::release()),
        &whole::release(),
        "game/state: the last release takes no state",
    );

    let last = described(&defaulted::release());
    assert_rejected(&last, &whole::release(), "game/state.level: this release would lose");
    assert_eq!(whole::release().retired("game/state.level").check(&last), Ok(()));
}

game!(ranked(handover) { score: u32, rank: Option<u32> } {});
game!(reranked(handover) { score: u32, rank: Option<u32> } {
    const RETIRED_FIELDS: &[&str] = &["level"];
});
game!(unleveled(handover) { score: u32 } {
    const RETIRED_FIELDS: &[&str] = &["level"];
});

#[test]
fn a_field_for_which_a_node_refuses_the_state_must_be_retired_by_the_kind() {
    let last = described(&defaulted::release());
    let refused = "game/state.level: this release would lose this field, so its nodes would refuse";
    assert_rejected(&last, &ranked::release().retired("game/state.level"), refused);
    assert_eq!(unleveled::release().check(&last), Ok(()));

    assert_rejected(&last, &reranked::release(), "game/state.level: the last release would take a new field for this");
    assert_eq!(reranked::release().one_way("game/state.level").check(&last), Ok(()));
}

#[test]
fn a_kind_with_its_own_callbacks_names_its_state() {
    let last = described(&only_score::release());
    assert_rejected(
        &last,
        &own::release(),
        "game: the kind has its own `prepare_handover`: name the type of its state",
    );
    assert_eq!(Release::new().child_with_state::<own::Game, u32>().check(&last), Ok(()));
    assert_rejected(&last, &Release::new().child_with_state::<own::Game, String>(), "game/state: ");
}

game!(by_name {} {
    fn start(_user: String) -> Self {
        Self {}
    }
});
game!(converted {} {
    fn start(_user: String, _ttl: u32) -> Self {
        Self {}
    }

    fn migrate_args(old: OldArgs<'_>) -> Option<(String, u32)> {
        old.read().ok().map(|user| (user, 60))
    }
});
game!(by_number {} {
    fn start(_user: u64) -> Self {
        Self {}
    }

    fn migrate_args(old: OldArgs<'_>) -> Option<u64> {
        old.read::<String>().ok().map(|user| user.len() as u64)
    }
});

#[test]
fn converted_arguments_count_as_read() {
    let last = described(&by_name::release());
    assert_eq!(converted::release().check(&last), Ok(()));
    assert_rejected(
        &last,
        &by_number::release(),
        "game/args: this release writes u64, and the last release reads text",
    );
    assert_eq!(by_number::release().one_way("game/args").check(&last), Ok(()));
}

game!(compact {} {
    const ENCODING: Encoding = Encoding::Bincode;

    #[call]
    fn resize(&mut self, _width: u32, _height: u32) {}
});
game!(swapped {} {
    const ENCODING: Encoding = Encoding::Bincode;

    #[call]
    fn resize(&mut self, _height: u32, _width: u32) {}
});
game!(named {} {
    #[call]
    fn resize(&mut self, _width: u32, _height: u32) {}
});

#[test]
fn bincode_allows_no_new_order_but_a_return_to_the_default() {
    let last = described(&compact::release());
    assert_eq!(compact::release().check(&last), Ok(()));
    assert_eq!(named::release().check(&last), Ok(()));
    assert_rejected(&last, &swapped::release(), "game/message::resize.width: bincode has no names");
}

game!(rich {} {
    #[call]
    fn follow(&mut self, _other: ChildAddress<Self>, _reply: Responder<Streamed<u32>>) {}

    #[call]
    fn find(&mut self, id: ChildId) -> Result<ChildId, ChildError> {
        Ok(id)
    }
});

#[test]
fn the_types_of_the_library_need_no_samples() {
    assert_eq!(rich::release().check(&described(&rich::release())), Ok(()));
}

#[test]
fn the_name_of_an_ordinary_kind_may_have_a_slash() {
    #[derive(Default)]
    struct Chess;

    #[process_hub::child(kind = "games/chess")]
    impl Chess {}

    let last = described(&Release::new().child::<Chess>());
    assert_rejected(&last, &Release::new(), "games/chess: this release lacks this kind");
}

game!(named_viewers {} {
    type Event = u32;
    type Subscriber = String;
});
game!(numbered_viewers {} {
    type Event = u32;
    type Subscriber = u64;
});

#[test]
fn the_type_of_the_subscribers_must_stay_readable() {
    let last = described(&named_viewers::release());
    assert_eq!(named_viewers::release().check(&last), Ok(()));
    assert_rejected(&last, &numbered_viewers::release(), "game/subscriber: the last release writes");
}
