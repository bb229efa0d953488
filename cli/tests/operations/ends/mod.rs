//! The ways in which a process ends, for three programs. Each cell checks the states, the account and the exit status.

mod balanced;
mod scene;
mod server;

use std::thread;

use rustix::process::Signal;

use self::scene::{Log, Program, Scene};
use crate::support::process::SAME_STOP;
use crate::support::{until, when};

/// Makes a module for each row, with a test for each of its programs.
macro_rules! table {
    ($($row:ident: $($column:ident)*;)*) => {
        $(mod $row {
            $(#[test]
            fn $column() {
                super::server::run_if_asked();
                super::$row(table!(@$column));
            })*
        })*
    };
    (@readme) => { super::Program::Readme };
    (@server) => { super::Program::Server };
    (@process_hub) => { super::Program::ProcessHub };
}

// `process-hub` has no closure, and the README's closure cannot fail once it has its game.
table! {
    sigterm:                        readme server process_hub;
    ctrl_c:                         readme server process_hub;
    sighup:                         readme server process_hub;
    doubled_signal:                 readme server process_hub;
    late_signal_during_a_wait:      readme server process_hub;
    late_signal_during_a_move:             server;
    closed_pipe:                    readme server process_hub;
    full_disk_under_the_log:        readme server process_hub;
    error_of_the_closure:                  server;
    panic_of_the_closure:           readme server;
    first_signal_after_the_closure:        server;
    signal_during_the_start:        readme server process_hub;
    signal_after_the_leave:                server;
}

/// The leaver exits with `status`, after an unhurried leave that has lost nothing.
fn assert_ends_well(mut scene: Scene, status: i32) {
    assert_eq!(scene.leaver.status(), Some(status));
    scene.assert_states_kept();

    assert!(!scene.survivor_knows_of_a_loss());
    for words in ["with a loss", "the leave is forced", "leaving at once", "the service is dropped"] {
        assert!(!scene.leaver.has_logged(words), "{words}");
    }
}

/// The leaver fails, and its log has this part of its account.
fn assert_reports_loss(scene: &mut Scene, counts: &str) {
    assert_eq!(scene.leaver.status(), Some(1));
    assert!(scene.leaver.has_logged("left with a loss") && scene.leaver.has_logged(counts), "{counts}");
}

fn one_signal(program: Program, log: Log, signal: Signal) {
    let scene = Scene::serving(program, log);
    scene.leaver.signal(signal);
    assert_ends_well(scene, 0);
}

fn sigterm(program: Program) {
    one_signal(program, Log::Kept, Signal::TERM);
}

fn ctrl_c(program: Program) {
    one_signal(program, Log::Kept, Signal::INT);
}

fn sighup(program: Program) {
    one_signal(program, Log::Kept, Signal::HUP);
}

fn full_disk_under_the_log(program: Program) {
    one_signal(program, Log::FullDisk, Signal::TERM);
}

fn closed_pipe(program: Program) {
    let mut scene = Scene::serving(program, Log::Pipe);
    scene.leaver.close_log();
    if program == Program::Server {
        scene.post("/log");
    }

    scene.leaver.signal(Signal::INT);
    assert_ends_well(scene, 0);
}

fn doubled_signal(program: Program) {
    let scene = Scene::serving(program, Log::Kept);

    // The process is paused, so that its leave cannot end between the two signals.
    for signal in [Signal::STOP, Signal::INT, Signal::TERM, Signal::CONT] {
        scene.leaver.signal(signal);
    }
    assert_ends_well(scene, 0);
}

fn late_signal_during_a_wait(program: Program) {
    let mut scene = Scene::serving(program, Log::Kept);
    scene.refuse_children();
    scene.leaver.signal(Signal::TERM);
    scene.leaver.await_log("not leaving");

    thread::sleep(SAME_STOP);
    scene.leaver.signal(Signal::INT);
    if program == Program::Readme {
        // The only other node lacks the hub.
        assert_reports_loss(&mut scene, "for good");
    } else {
        assert_eq!(scene.leaver.status(), Some(0));
        scene.accept_children();
        scene.assert_states_kept();
    }
    assert!(scene.leaver.has_logged("the leave is forced"));
}

fn late_signal_during_a_move(program: Program) {
    let mut scene = Scene::serving(program, Log::Kept);
    scene.post("/sleep");
    scene.leaver.await_log("a sleeper sleeps");
    scene.leaver.signal(Signal::TERM);
    scene.await_counters_moved();

    thread::sleep(SAME_STOP);
    scene.leaver.signal(Signal::TERM);
    assert_reports_loss(&mut scene, "callbacks=1");
    scene.assert_states_kept();
    until("the survivor has the account", || when(scene.survivor_knows_of_a_loss(), ()));
}

fn error_of_the_closure(program: Program) {
    let scene = Scene::serving(program, Log::Kept);
    scene.post("/end/error");
    assert_ends_well(scene, 1);
}

fn panic_of_the_closure(program: Program) {
    let mut scene = Scene::serving(program, Log::Kept);
    match program {
        // Its next `println!` panics.
        Program::Readme => scene.leaver.close_output(),
        _ => scene.post("/end/panic"),
    }

    scene.leaver.await_log("the service has panicked");
    assert_ends_well(scene, 101);
}

fn first_signal_after_the_closure(program: Program) {
    let mut scene = Scene::serving(program, Log::Kept);
    scene.refuse_children();
    scene.post("/end/error");
    scene.leaver.await_log("not leaving");

    thread::sleep(SAME_STOP);
    scene.leaver.signal(Signal::TERM);
    thread::sleep(SAME_STOP);
    scene.accept_children();
    assert_ends_well(scene, 1);
}

fn signal_during_the_start(program: Program) {
    let scene = Scene::starting(program, Log::Kept);
    scene.leaver.await_handlers();
    scene.leaver.signal(Signal::TERM);
    assert_ends_well(scene, 0);
}

/// tokio's runtime waits for the blocking task, which outlasts the test.
fn signal_after_the_leave(program: Program) {
    let mut scene = Scene::serving(program, Log::Kept);
    scene.post("/block");
    scene.leaver.signal(Signal::TERM);
    scene.leaver.await_log("exit: left");

    thread::sleep(SAME_STOP);
    assert!(scene.leaver.runs());
    until("a further signal ends the process", || {
        if !scene.leaver.runs() {
            return Ok(());
        }
        scene.leaver.signal(Signal::TERM);
        Err(())
    });
    assert_ends_well(scene, 0);
}
