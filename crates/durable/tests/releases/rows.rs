//! Releases change the values and the keys of maps and logs.

use process_hub_durable::prelude::*;
use process_hub_durable::store::Memory;
use process_hub_durable::{ErrorKind, Log, Map, OldState};
use process_hub_typed::ChildError;
use serde::{Deserialize, Serialize};

use super::start;
use crate::support::assert_error;

fn to_cents(old: OldState<'_>) -> Result<u64, ChildError> {
    Ok(old.read::<u64>()? * 100)
}

/// The ways to declare one map. Version 0 has euros, and version 1 cents.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Owed {
    Euros,
    EurosOrCents,
    Cents,
    CentsByKind,
    CentsByVersion,
    /// A second conversion changes nothing: no debt is below one euro.
    CentsBySize,
    /// Cents after the kind's versions 1 and 2, and then tenths of them.
    InheritedCents,
    Mills,
    /// The version has risen for another reason, and the function is still that of `Cents`.
    CentsAgain,
}

#[derive(Serialize, Deserialize)]
enum Entry {
    Put(Owed, u32, u64),
    Get(Owed, u32),
    PutBack(Owed, u32),
    GetReadOnly,
    GetWide,
    PutSigned,
    Append,
    Lines,
}

/// A map can be read with a type that cannot be written.
#[derive(Deserialize)]
#[serde(transparent)]
struct ReadOnly(u64);

#[derive(Default, Serialize, Deserialize)]
struct Book<const VERSION: u32>;

impl<const VERSION: u32> Durable for Book<VERSION> {
    const KIND: &'static str = "book";
    const ROWS: bool = true;
    const VERSION: u32 = VERSION;
    type Message = Entry;
    type Query = ();
    type Reply = Option<u64>;

    async fn handle(&mut self, entry: Entry, ctx: &mut Turn<Self>) -> Option<u64> {
        const OWED: Map<u32, u64> = Map::new("owed");

        let map = |owed| match owed {
            Owed::Euros => OWED.version(0),
            Owed::EurosOrCents => OWED.version(0).reads(1),
            Owed::Cents => OWED.version(1).migrate(to_cents),
            Owed::CentsAgain => OWED.version(2).migrate(to_cents),
            Owed::CentsByKind => OWED.migrate(to_cents),
            Owed::CentsByVersion => OWED.migrate(|old| if old.version() == 0 { to_cents(old) } else { old.read() }),
            Owed::CentsBySize => OWED.migrate(|old| if old.read::<u64>()? < 100 { to_cents(old) } else { old.read() }),
            Owed::InheritedCents => OWED.inherited(1..=2).migrate(to_cents),
            Owed::Mills => OWED
                .inherited(1..=2)
                .version(3)
                .migrate(|old| Ok(old.read::<u64>()? * [1_000, 10][old.version() as usize])),
        };

        let lines = Log::new("lines").version(VERSION.min(1)).migrate(to_cents);
        match entry {
            Entry::Put(owed, key, value) => ctx.map(map(owed)).put(&key, &value).ok().map(|()| value),
            Entry::Get(owed, key) => ctx.map(map(owed)).get(&key).await,
            Entry::PutBack(owed, key) => {
                let value = ctx.map(map(owed)).get(&key).await?;
                ctx.map(map(owed)).put(&key, &value).ok().map(|()| value)
            }
            Entry::GetReadOnly => ctx.map(Map::<u32, ReadOnly>::new("owed")).get(&2).await.map(|cents| cents.0),
            Entry::GetWide => ctx.map(Map::<u64, u64>::new("owed")).get(&1).await,
            Entry::PutSigned => ctx.map(Map::<i64, u64>::new("owed")).put(&1, &1).ok().map(|()| 1),
            Entry::Append => ctx.log(lines).append(&if VERSION == 0 { 7 } else { 700 }).ok(),
            Entry::Lines => Some(ctx.log(lines).last(9).await.iter().map(|(_, cents)| cents).sum()),
        }
    }

    fn query(&self, (): ()) -> Option<u64> {
        None
    }
}

#[tokio::test]
async fn a_value_is_converted_once_or_refused() {
    let store = Memory::default();
    let (node, _, book) = start::<Book<0>>(store.clone()).await;
    book.call(Entry::Put(Owed::Euros, 1, 7)).await.unwrap();
    book.call(Entry::Append).await.unwrap();
    node.shutdown().await;

    let (node, _, book) = start::<Book<1>>(store.clone()).await;
    book.call(Entry::Put(Owed::CentsByKind, 2, 700)).await.unwrap();
    book.call(Entry::Append).await.unwrap();
    node.shutdown().await;

    let (_node, _, book) = start::<Book<2>>(store).await;
    assert_error(book.call(Entry::Get(Owed::CentsByKind, 2)).await, ErrorKind::Unreadable, "`.inherited(1..=2)`");
    assert_error(book.call(Entry::Get(Owed::Euros, 2)).await, ErrorKind::Newer, "a row in `owed` has version 1");
    book.call(Entry::Put(Owed::Cents, 3, 700)).await.unwrap();
    book.call(Entry::Put(Owed::EurosOrCents, 4, 7)).await.unwrap();
    assert_eq!(book.call(Entry::PutBack(Owed::EurosOrCents, 1)).await, Ok(Some(7)));
    assert_eq!(book.call(Entry::PutBack(Owed::EurosOrCents, 3)).await, Ok(Some(700)));
    for owed in [Owed::Cents, Owed::CentsByVersion, Owed::CentsBySize] {
        for key in 1..=4 {
            assert_eq!(book.call(Entry::Get(owed, key)).await, Ok(Some(700)), "key {key}");
        }
    }
    assert_eq!(book.call(Entry::Lines).await, Ok(Some(1_400)));
    assert_eq!(book.call(Entry::GetReadOnly).await, Ok(Some(700)));

    book.call(Entry::Put(Owed::CentsByKind, 5, 700)).await.unwrap();
    for (owed, value) in [(Owed::InheritedCents, 700), (Owed::Mills, 7_000)] {
        for key in 1..=5 {
            assert_eq!(book.call(Entry::Get(owed, key)).await, Ok(Some(value)), "key {key}");
        }
    }
}

#[tokio::test]
async fn a_higher_version_of_the_map_does_not_convert_a_value_again() {
    for cents in [Owed::Cents, Owed::CentsByKind] {
        let (_node, _, book) = start::<Book<1>>(Memory::default()).await;
        book.call(Entry::Put(Owed::Euros, 1, 7)).await.unwrap();
        book.call(Entry::Put(cents, 2, 700)).await.unwrap();

        assert_eq!(book.call(Entry::Get(Owed::CentsAgain, 1)).await, Ok(Some(700)));
        assert_error(book.call(Entry::Get(Owed::CentsAgain, 2)).await, ErrorKind::Unreadable, "`old.version()`");
    }
}

#[tokio::test]
async fn a_new_key_type_is_refused_after_an_import_but_not_after_a_deletion() {
    let (_node, hub, book) = start::<Book<0>>(Memory::default()).await;
    book.call(Entry::Put(Owed::Euros, 1, 7)).await.unwrap();
    let archive = hub.durables().archive().unwrap();
    let records = archive.export("book", None).await.unwrap().records;

    book.delete().await.unwrap();
    assert_eq!(book.call(Entry::PutSigned).await, Ok(Some(1)));
    assert_error(
        book.call(Entry::GetWide).await,
        ErrorKind::Unreadable,
        "`owed` has a key of the type `i64`, not `u64`",
    );

    crate::support::until("it is imported", async || {
        archive.import("book", &records, true).await.unwrap().written == 1
    })
    .await;
    assert_error(book.call(Entry::GetWide).await, ErrorKind::Unreadable, "`u32`, not `u64`");
    assert_error(book.call(Entry::PutSigned).await, ErrorKind::Unreadable, "`u32`, not `i64`");
    assert_eq!(book.call(Entry::Get(Owed::Euros, 1)).await, Ok(Some(7)));
}
