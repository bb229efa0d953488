//! The check of a release covers the events of both sorts of kinds.

use std::time::Duration;

use process_hub::Publisher;
use process_hub::durable::release::{Release, Types};
use serde::{Deserialize, Serialize};

/// A release with four kinds that publish an event with these fields.
macro_rules! release {
    ($name:ident { $($fields:tt)* }) => {
        mod $name {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) struct Edit { $($fields)* }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Page;

            #[process_hub::durable(kind = "page")]
            impl Page {
                const KEEP_EVENTS: Duration = Duration::from_secs(60);
                type Event = Edit;

                #[call]
                fn touch(&mut self) {}
            }

            #[derive(Default)]
            pub(super) struct Cursor;

            #[process_hub::child(kind = "cursor")]
            impl Cursor {
                type Event = Edit;

                #[call]
                fn touch(&mut self) {}
            }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Draft;

            #[process_hub::durable(kind = "draft")]
            impl Draft {
                const KEEP_EVENTS: Duration = Duration::from_secs(60);

                #[call]
                fn touch(&mut self) {}
            }

            impl Publisher for Draft {
                type Event = Edit;
            }

            #[derive(Default)]
            pub(super) struct Pen;

            #[process_hub::child(kind = "pen")]
            impl Pen {
                #[call]
                fn touch(&mut self) {}
            }

            impl Publisher for Pen {
                type Event = Edit;
            }

            pub(super) fn release() -> Release {
                let durable = Release::new().kind(Types::<Page>::new()).kind(Types::<Draft>::new().events());
                durable.child::<Cursor>().child::<Pen>().events::<Pen>()
            }
        }
    };
}

release!(deployed { text: String });
release!(careless { text: String, author: u32 });
release!(careful { text: String, author: Option<u32> });

#[test]
fn a_new_field_of_an_event_needs_a_default() {
    let last = deployed::release().describe().unwrap();
    assert_eq!(careful::release().check(&last), Ok(()));

    let problems = careless::release().check(&last).unwrap_err();
    let places = Vec::from_iter(problems.list().iter().map(|problem| problem.place.as_str()));
    assert_eq!(places, ["cursor/event.author", "draft/event.author", "page/event.author", "pen/event.author"]);
}

#[test]
fn stored_events_cannot_be_left_out() {
    let problems = Release::new().kind(Types::<deployed::Draft>::new()).describe().unwrap_err();
    assert!(problems.to_string().contains("draft/event: the kind stores its events"), "{problems}");
}

/// The variable is global to a process, so this test checks in further processes.
#[test]
fn only_1_and_true_record_a_release() {
    const FILE: &str = "RELEASE_FILE";
    if let Some(file) = std::env::var_os(FILE) {
        return careless::release().assert_follows(file);
    }

    let last = deployed::release().describe().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    for (value, records) in [("0", false), ("false", false), ("", false), ("1", true), ("true", true)] {
        std::fs::write(&file, &last).unwrap();
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .arg("only_1_and_true_record_a_release")
            .env(FILE, file.path())
            .env("PROCESS_HUB_RECORD_RELEASE", value)
            .output()
            .unwrap();

        let is_rewritten = std::fs::read_to_string(&file).unwrap() != last;
        assert_eq!((output.status.success(), is_rewritten), (records, records), "{value:?}");
    }
}
