//! Across each change that the test allows, a reader accepts every value, and gets only values that the sender wrote.

use super::programs::{ALL, Place, allows, is_faithful};

const SEEDS: u64 = 200;

#[test]
fn an_allowed_change_gives_no_parameter_a_value_that_its_sender_did_not_write() {
    let releases = Vec::from_iter(ALL.iter().map(|program| (program.release)()));
    let mut changes = 0;
    for last in ALL {
        let description = (last.release)().describe().unwrap();
        for (next, release) in ALL.iter().zip(&releases).filter(|(next, _)| next.name != last.name) {
            for place in [Place::Start, Place::Put] {
                if !allows(&description, release, place) {
                    continue;
                }

                changes += 1;
                for ((writer, reader), seed) in [(last, next), (next, last)].into_iter().cycle().zip(0..2 * SEEDS) {
                    let written = (writer.values)(seed);
                    let read = (reader.read)(place, &(writer.write)(place, seed));
                    assert!(
                        read.as_ref().is_some_and(|read| is_faithful(&written, read)),
                        "{place:?}, seed {seed}: `{}` wrote {written:?}, and `{}` read {read:?}",
                        writer.name,
                        reader.name
                    );
                }
            }
        }
    }

    assert!(changes >= 100, "only {changes} changes were judged");
}
