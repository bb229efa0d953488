#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::sync::Barrier;
use std::thread;

use proptest::prelude::*;
use tempfile::TempDir;

use super::UserSecret::{Cookie, Token};
use super::*;

const FIRST: &str = "the-first-secret-which-is-long-enough";
const SECOND: &str = "the-second-secret-which-is-long-enough";

fn home() -> (TempDir, Place) {
    let home = tempfile::tempdir().unwrap();
    let place = Place::in_home(home.path().to_owned());
    (home, place)
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[track_caller]
fn assert_refused(place: &Place, words: &str) {
    let errors = [place.read(Cookie).unwrap_err(), place.read_or_create(Cookie, SECOND).unwrap_err()];
    for error in errors.map(|error| error.to_string()) {
        assert!(error.contains(words) && !error.contains(FIRST), "{error}");
    }
}

#[test]
fn a_secret_is_made_once_and_is_private() {
    let (_home, place) = home();
    assert_eq!(place.read(Cookie).unwrap(), None);
    assert!(!place.dir.exists(), "reading creates nothing");

    assert_eq!(place.read_or_create(Cookie, FIRST).unwrap(), FIRST);
    assert_eq!(place.read_or_create(Cookie, SECOND).unwrap(), FIRST);
    assert_eq!(place.read_or_create(Token, SECOND).unwrap(), SECOND);

    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
    assert_eq!((mode(&place.dir), mode(&place.file(Cookie))), (0o700, 0o600));
}

#[test]
fn nodes_that_start_together_agree() {
    const NODES: usize = 8;
    for _ in 0..50 {
        let (_home, place) = home();
        let together = Barrier::new(NODES);
        let start = |node: usize| {
            together.wait();
            place.read_or_create(Cookie, &format!("{FIRST}-{node}")).unwrap()
        };

        let mut secrets: BTreeSet<String> = thread::scope(|scope| {
            let nodes = Vec::from_iter((0..NODES).map(|node| scope.spawn(move || start(node))));
            nodes.into_iter().map(|node| node.join().unwrap()).collect()
        });
        secrets.extend(place.read(Cookie).unwrap());
        assert_eq!(secrets.len(), 1, "{secrets:?}");
    }
}

#[test]
fn the_empty_file_of_a_crash_is_filled() {
    let (_home, place) = home();
    place.read_or_create(Cookie, FIRST).unwrap();
    fs::write(place.file(Cookie), "").unwrap();

    assert_eq!(place.read(Cookie).unwrap(), None);
    assert_eq!(place.read_or_create(Cookie, SECOND).unwrap(), SECOND);
}

#[test]
fn a_read_only_secret_is_used() {
    let (_home, place) = home();
    place.read_or_create(Cookie, FIRST).unwrap();
    chmod(&place.file(Cookie), 0o400);
    chmod(&place.dir, 0o500);

    assert_eq!(place.read_or_create(Cookie, SECOND).unwrap(), FIRST);
    chmod(&place.dir, 0o700);
}

#[test]
fn a_secret_that_others_can_read_or_change_is_not_trusted() {
    let (_home, place) = home();
    place.read_or_create(Cookie, FIRST).unwrap();
    for mode in [0o755, 0o644, 0o640, 0o602] {
        chmod(&place.file(Cookie), mode);
        assert_refused(&place, "cookie is open to other users: delete it");
    }

    chmod(&place.file(Cookie), 0o600);
    chmod(&place.dir, 0o777);
    assert_refused(&place, "can be changed by other users");
}

#[test]
fn a_file_that_is_no_secret_is_not_trusted() {
    let (_home, place) = home();
    place.read_or_create(Cookie, FIRST).unwrap();
    for text in ["\n".to_owned(), "short".to_owned(), format!("{FIRST}\n{SECOND}"), FIRST.repeat(100)] {
        fs::write(place.file(Cookie), text).unwrap();
        assert_refused(&place, "is not one line");
    }

    fs::remove_file(place.file(Cookie)).unwrap();
    fs::create_dir(place.file(Cookie)).unwrap();
    assert_refused(&place, "is not a plain file");
}

#[test]
fn a_missing_home_is_not_created() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing");

    let error = Place::in_home(missing.clone()).read_or_create(Cookie, FIRST).unwrap_err();
    assert!(error.to_string().contains(VARIABLE), "{error}");
    assert!(!missing.exists());
}

#[test]
fn root_neither_trusts_nor_fills_the_home_of_another_user() {
    let (home, place) = home();
    let owner = fs::metadata(&home).unwrap().uid();
    let give = |path: &Path, user| chown(path, Some(user), None);
    if give(home.path(), owner + 1).is_err() {
        println!("skipped: only root can give files away");
        return;
    }

    let error = place.read_or_create(Cookie, FIRST).unwrap_err();
    assert!(error.to_string().contains("belongs to another user"), "{error}");
    assert!(!place.dir.exists());

    give(home.path(), owner).unwrap();
    place.read_or_create(Cookie, FIRST).unwrap();
    for path in [place.file(Cookie), place.dir.clone()] {
        give(&path, owner + 1).unwrap();
        assert_refused(&place, &format!("{} belongs to another user", path.display()));
    }
}

proptest! {
    #[test]
    fn any_content_gives_a_strong_secret_or_an_error(bytes in prop::collection::vec(9..=130_u8, 1..48)) {
        let (_home, place) = home();
        files::create_dir(&place.dir).unwrap();
        files::create(&place.file(Token)).unwrap().write_all(&bytes).unwrap();

        if let Ok(secret) = place.read_or_create(Token, FIRST) {
            prop_assert!(secret.len() >= SHORTEST && secret.bytes().all(|byte| byte.is_ascii_graphic()));
        }
        prop_assert_eq!(fs::read(place.file(Token)).unwrap(), bytes);
    }
}
