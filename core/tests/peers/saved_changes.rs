//! A large list is saved as changes, which a reader applies.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_core::__private::files;
use process_hub_core::config::HubConfig;
use process_hub_core::driver::{Effects, Request};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, RequestId};
use process_hub_core::internals::HubInput;
use process_hub_core::metadata::MetadataChange;
use process_hub_core::request::{StartOptions, StopOptions};
use process_hub_core::saved::{SavedPart, Saving};
use process_hub_core::spec::{ChildSpec, Metadata};
use process_hub_core::{Hub, Time};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::world::log::warnings_during;

const FIXTURE: &[u8] = include_bytes!("../data/appended-changes.phsaved");

/// Four such children fill a part.
const LARGE: usize = 60 << 10;
const SECTOR: usize = 512;

/// A hub with its file.
struct Saved {
    hub: Hub,
    requests: u64,
    last: Option<Saving>,
    file: Vec<u8>,
}

fn id(number: u32) -> ChildId {
    ChildId::new(format!("c{number}")).unwrap()
}

fn hub_id() -> HubId {
    HubId::new("demo").unwrap()
}

impl Saved {
    fn new(boot: u64, parts: Vec<SavedPart>) -> Self {
        let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(boot) };
        let hub = Hub::new(HubConfig::new(hub_id()), me, true, Time::ZERO).unwrap();
        let mut saved = Self { hub, requests: 0, last: None, file: Vec::new() };
        for part in parts {
            saved.ask(Request::Restore { hub: hub_id(), part: Box::new(part) });
        }
        saved
    }

    fn ask(&mut self, request: Request) {
        self.requests += 1;
        let input = HubInput::Request { id: RequestId(self.requests), request };
        self.hub.step(Time::from_millis(1), input, &mut Effects::new());
    }

    fn start(&mut self, numbers: impl IntoIterator<Item = u32>, bytes: usize) {
        let spec = |number| ChildSpec::new(id(number), Kind::new("k").unwrap(), vec![1; bytes]);
        let options = StartOptions { wait: false, ..StartOptions::default() };
        self.ask(Request::Start { hub: hub_id(), children: numbers.into_iter().map(spec).collect(), options });
    }

    fn stop(&mut self, number: u32) {
        self.ask(Request::Stop { hub: hub_id(), ids: vec![id(number)], options: StopOptions::default() });
    }

    fn tag(&mut self, number: u32, tag: &str) {
        let change = MetadataChange::new().set("tag", tag);
        self.ask(Request::ChangeMetadata { hub: hub_id(), id: id(number), change, timeout: Duration::from_secs(5) });
    }

    /// Returns whether the save was a change.
    fn save(&mut self) -> bool {
        let mut saving = match &self.last {
            Some(last) => self.hub.begin_saving_after(last),
            None => self.hub.begin_saving(),
        };
        if !saving.is_change() {
            self.file = files::begin_children("cluster").unwrap();
        }

        while let Some(part) = self.hub.save_part(&mut saving) {
            files::write_part(&part, &mut self.file).unwrap();
        }
        self.last.insert(saving).is_change()
    }

    fn children(&self) -> BTreeMap<ChildId, Metadata> {
        let children = self.hub.registry().iter();
        children
            .filter_map(|(id, it)| Some((id.clone(), it.spec?.metadata.clone())))
            .collect()
    }
}

fn restored(file: &[u8]) -> Saved {
    Saved::new(8, files::read_children(file).unwrap().1)
}

#[test]
fn a_change_has_the_same_size_among_any_number_of_children() {
    let sizes = [3_000, 30_000].map(|count| {
        let mut saved = Saved::new(7, Vec::new());
        for first in (0..count).step_by(1_000) {
            saved.start(first..first + 1_000, 8);
        }
        assert!(!saved.save());

        let before = saved.file.len();
        saved.start([99_999], 8);
        assert!(saved.save());
        saved.file.len() - before
    });
    assert_eq!(sizes[0], sizes[1]);
    assert!(sizes[0] < 200, "{sizes:?}");
}

#[test]
fn random_changes_restore_as_a_whole_list_does() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut saved = Saved::new(7, Vec::new());
    saved.start(0..8, LARGE);
    let mut changes = 0;
    for round in 0..100 {
        for _ in 0..random.next_u32() % 12 {
            let number = random.next_u32() % 40;
            match random.next_u32() % 3 {
                0 => saved.start([number], if number < 12 { LARGE } else { 3 }),
                1 => saved.stop(number),
                _ => saved.tag(number, &format!("t{round}")),
            }
        }

        changes += usize::from(saved.save());
        let restored = restored(&saved.file);
        assert_eq!(restored.children(), saved.children(), "round {round}");
        assert_eq!(restored.hub.registry().declared_digest(), saved.hub.registry().declared_digest());
        assert!(saved.file.len() < 40 * LARGE, "the changes grow without end");
    }
    assert!((50..99).contains(&changes), "{changes}");
}

#[test]
fn more_changes_than_the_journal_holds_are_saved_whole() {
    let mut saved = Saved::new(7, Vec::new());
    saved.start(0..8, LARGE);
    saved.save();
    for first in (100..3_100).step_by(1_000) {
        saved.start(first..first + 1_000, 3);
    }
    assert!(!saved.save());
    assert_eq!(restored(&saved.file).children().len(), 3_008);
}

#[test]
fn a_save_of_several_changes_counts_only_whole() {
    let mut saved = Saved::new(7, Vec::new());
    saved.start(0..12, LARGE);
    saved.save();
    let before = saved.children();

    saved.start(12..20, LARGE);
    assert!(saved.save());
    assert_eq!(restored(&saved.file).children().len(), 20);
    assert_eq!(restored(&saved.file[..saved.file.len() - LARGE]).children(), before);
}

/// The file's length and the children after a save.
type Save = (usize, BTreeMap<ChildId, Metadata>);

/// A list of two parts and three changes, with each of its saves.
fn history() -> (Vec<u8>, Vec<Save>) {
    let mut saved = Saved::new(7, Vec::new());
    let acts: [fn(&mut Saved); 4] = [
        |saved| saved.start(0..5, LARGE),
        |saved| saved.start([5, 6], 3),
        |saved| saved.tag(5, "new"),
        |saved| saved.stop(6),
    ];

    let mut saves = Vec::new();
    for act in acts {
        act(&mut saved);
        assert_eq!(saved.save(), !saves.is_empty());
        saves.push((saved.file.len(), saved.children()));
    }
    (saved.file, saves)
}

#[test]
fn a_crash_at_any_byte_loses_no_finished_change() {
    let (file, saves) = history();
    for cut in saves[0].0..=file.len() {
        let (_, finished) = saves.iter().rfind(|(len, _)| *len <= cut).unwrap();
        assert_eq!(restored(&file[..cut]).children(), *finished, "cut at {cut}");

        // The file has grown, but the rest of the write has not arrived.
        let Some((end, next)) = saves.iter().find(|(len, _)| *len > cut) else { continue };
        let zeroed = [&file[..cut], &vec![0; end - cut]].concat();
        let expected = if file.starts_with(&zeroed) { next } else { finished };
        assert_eq!(restored(&zeroed).children(), *expected, "zeros from {cut}");
    }
}

/// A list whose first change begins `offset` bytes into a sector, with its length and children before that change.
fn with_a_change_at(offset: usize) -> (Saved, Save) {
    let list = |padding| {
        let mut saved = Saved::new(7, Vec::new());
        saved.start(0..5, LARGE);
        saved.start([5], SECTOR + padding);
        saved.save();
        saved
    };
    let mut saved = list((offset + SECTOR - list(0).file.len() % SECTOR) % SECTOR);
    let before = (saved.file.len(), saved.children());
    assert_eq!(before.0 % SECTOR, offset);

    saved.start([6], 3 * SECTOR);
    assert!(saved.save());
    (saved, before)
}

/// Before a sync, sectors reach the disk in any order.
#[test]
fn a_crash_may_lose_any_sectors_of_the_last_change() {
    for offset in [0, 100].into_iter().chain(SECTOR - 21..SECTOR) {
        let (saved, (begin, finished)) = with_a_change_at(offset);
        for lost in 1..8 {
            let mut file = saved.file.clone();
            for (at, byte) in file.iter_mut().enumerate().skip(begin) {
                if (lost >> (at / SECTOR - begin / SECTOR)) & 1 == 1 {
                    *byte = 0;
                }
            }
            assert_eq!(restored(&file).children(), finished, "at {offset}, without the sectors {lost:03b}");
        }
    }
}

#[test]
fn a_lost_sector_before_an_intact_change_is_an_error() {
    let (mut saved, (begin, _)) = with_a_change_at(100);
    saved.stop(6);
    assert!(saved.save());

    saved.file[begin..begin.next_multiple_of(SECTOR)].fill(0);
    assert!(files::read_children(&saved.file).is_err());
}

#[test]
fn a_dropped_tail_is_logged() {
    let log_of = |file: &[u8]| warnings_during(|| drop(files::read_children(file).unwrap()));
    let mut saved = Saved::new(7, Vec::new());
    saved.start(0..12, LARGE);
    saved.save();
    let whole = saved.file.len();
    saved.start(12..20, LARGE);
    assert!(saved.save());
    assert_eq!(log_of(&saved.file), "");

    // The second cut leaves an intact change of the unfinished save.
    for cut in [whole + 1, saved.file.len() - LARGE] {
        let log = log_of(&saved.file[..cut]);
        assert!(log.contains(&format!("hub=demo at={whole} bytes={}", cut - whole)), "{log}");
    }
}

#[test]
fn damage_before_the_last_change_is_an_error() {
    let (file, saves) = history();
    for at in saves[0].0..saves[2].0 {
        let mut damaged = file.clone();
        damaged[at] ^= 1 << (at % 8);
        assert!(files::read_children(&damaged).is_err(), "byte {at}");
    }
}

#[test]
fn a_stored_file_with_changes_opens() {
    let (_, mut saves) = history();
    assert_eq!(restored(FIXTURE).children(), saves.remove(3).1);
}
