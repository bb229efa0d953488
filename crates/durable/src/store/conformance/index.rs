//! The index: a comparison with a model, under writes of several releases, some of them late.

use std::sync::Arc;

use futures_util::future::try_join_all;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{Checked, Space, Violation, equal};
use crate::index::{Index, IndexValue, Search};
use crate::store::index_table::IndexTable;
use crate::store::{Row, RowWrite, StateStore, Write, Written};

const IDS: [&str; 5] = ["B", "a", "a-1", "a_'", "é"];
const NAMES: [&str; 2] = ["n", "N"];
/// Values that a store might wrongly convert or sort.
const TEXTS: [&str; 8] = ["", "10", "9", "B", "a", "a%", "a\u{10ffff}", "é"];
const INTEGERS: [i64; 5] = [i64::MIN, -1, 9, 10, i64::MAX];

fn pick<T: Copy>(rng: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[rng.random_range(..choices.len())]
}

fn draw_index(rng: &mut ChaCha8Rng) -> Index {
    let mut index = Index::new(if rng.random_ratio(1, 8) { pick(rng, &[0, 1, u32::MAX]) } else { 2 });
    for name in NAMES {
        match rng.random_range(0..5) {
            0 | 1 if index.version() > 0 => index.text(name, pick(rng, &TEXTS)),
            2 | 3 if index.version() > 0 => index.integer(name, pick(rng, &INTEGERS)),
            _ => {}
        }
    }

    index
}

fn draw_search(rng: &mut ChaCha8Rng) -> Search {
    let name = pick(rng, &NAMES);
    let is_text = rng.random();
    let [low, high]: [IndexValue; 2] = [(); 2].map(|()| {
        if is_text {
            pick(rng, &TEXTS).into()
        } else {
            pick(rng, &INTEGERS).into()
        }
    });

    let search = match rng.random_range(0..6) {
        0 => Search::equal(name, low),
        1 => Search::prefix(name, pick(rng, &["", "a", "a%", "_"])),
        2 => Search::range(name, low..high),
        3 => Search::range(name, ..=high),
        _ => Search::range(name, low..),
    };

    let search = search.id_prefix(pick(rng, &["", "", "a", "a_"])).limit(pick(rng, &[1, 9]));
    let search = search.after(rng.random_ratio(1, 4).then(|| "1:a9".to_owned()));
    if rng.random() { search.descending() } else { search }
}

/// One of the writes that a hub makes. Without `may_index` it is one of a release without an index.
fn draw_write(rng: &mut ChaCha8Rng, space: &Space, id: &str, on: Option<&Write>, may_index: bool) -> RowWrite {
    let is_deleted = rng.random_ratio(1, 5);
    let stays = on.is_none() || rng.random();
    let row = (stays || !is_deleted).then(|| Row { body: "x".into(), due_ms: None, is_deleted });
    let index = match is_deleted {
        true => Some(Index::default()),
        false => (may_index && rng.random_ratio(4, 5)).then(|| draw_index(rng)),
    };
    RowWrite { index: index.map(Arc::new), ..space.write(id, on, row).into() }
}

pub(super) async fn run(stores: &[impl StateStore; 3]) -> Checked {
    let Some(rows) = stores.iter().map(StateStore::rows).collect::<Option<Vec<_>>>() else { return Ok(()) };
    let Some(clients) = rows.iter().map(|rows| rows.index()).collect::<Option<Vec<_>>>() else { return Ok(()) };
    let rng = &mut ChaCha8Rng::seed_from_u64(0);
    let mut model = IndexTable::default();
    for space in [Space::new(), Space(format!("it's \\ {}", Space::new().0).into())] {
        let mut children: [(Option<Write>, Vec<RowWrite>); 5] = Default::default();
        for round in -3..40 {
            // The space has heads before it has an index.
            if round == 0 {
                try_join_all(clients.iter().map(|client| client.prepare(&space.0))).await?;
            }

            let mut writes = Vec::new();
            let mut expected = Vec::new();
            for (id, (head, sent)) in IDS.into_iter().zip(&mut children).skip(rng.random_range(..IDS.len())) {
                let late = sent.get(rng.random_range(..=4 * sent.len())).cloned();
                let write = late.unwrap_or_else(|| draw_write(rng, &space, id, head.as_ref(), round > 0));
                let wins = write.head.expected == head.as_ref().map(|head| head.version);
                if wins {
                    model.write(&write);
                    *head = Some(write.head.clone()).filter(|head| head.row.is_some());
                }

                expected.push(if wins { Written::Done } else { Written::Conflict });
                sent.push(write.clone());
                writes.push(write);
            }

            let written = match writes.iter().all(RowWrite::is_plain) {
                true => {
                    stores[2]
                        .write(&Vec::from_iter(writes.into_iter().map(|write| write.head)))
                        .await
                }
                false => rows[0].write(&writes).await,
            };

            equal("writes with an index are conditional", written, expected)?;
            if round >= 0 {
                for _ in 0..8 {
                    let search = draw_search(rng);
                    let read = search.read(space.0.clone(), 2).map_err(Violation)?;
                    equal(&format!("the result of {search:?}"), clients[1].search(&read).await?, model.search(&read))?;
                }
            }
        }
    }

    Ok(())
}
