//! The statement for a batch of writes, and its parameters. Each parameter is an array.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use super::connection::Parameter;
use super::{bytes, column, signed};
use crate::index::Index;
use crate::store::{RowWrite, Write};

/// The write of a head, and its changes to rows.
pub(super) type Change<'a> = (&'a Write, Option<&'a RowWrite>);

type Column<'a> = Box<dyn Parameter + Send + 'a>;

/// Writes records. `won` has the versions of the writes that this statement has carried out. Records are found by
/// address: a join on their keys scans the whole table if it was empty when the plan was made. The first argument is a
/// condition for each write. The others add the column `indexed`, which a store has only once a kind has an index. If
/// one of the spaces `$9` has a fence, the statement writes nothing, and returns null.
#[rustfmt::skip]
macro_rules! heads {
    ($condition:literal $(, $array:literal, $name:literal, $update:literal, $insert:literal)?) => { concat!(
        "fence AS MATERIALIZED (
            SELECT NULL::bytea FROM process_hub_children WHERE space = ANY ($9::text[]) AND due IS NOT NULL),
        w AS MATERIALIZED (
            SELECT *, (SELECT ctid FROM process_hub_children WHERE space = w.space AND id = w.id AND w.expected IS NOT NULL) AS at
            FROM unnest($1::text[], $2::text[], $3::bytea[], $4::bytea[], $5::bigint[], $6::boolean[], $7::bytea[],
                $8::smallint[]", $($array,)? ") w (space, id, expected, version, due, deleted, body, shard", $($name,)? ")
            WHERE NOT EXISTS (SELECT FROM fence)", $condition, "),
        updated AS (
            UPDATE process_hub_children c SET version = w.version, due = w.due, deleted = w.deleted, body = w.body", $($update,)? " FROM w
            WHERE w.body IS NOT NULL AND c.ctid = w.at AND c.version = w.expected RETURNING w.version),
        inserted AS (
            INSERT INTO process_hub_children (space, id, shard, version, due, deleted, body", $($name,)? ")
            SELECT space, id, shard, version, due, deleted, body", $($insert,)? " FROM w
            WHERE body IS NOT NULL AND expected IS NULL ON CONFLICT DO NOTHING RETURNING version),
        removed AS (
            DELETE FROM process_hub_children c USING w
            WHERE w.body IS NULL AND c.ctid = w.at AND c.version = w.expected RETURNING w.version),
        won AS (SELECT * FROM updated UNION ALL SELECT * FROM inserted UNION ALL SELECT * FROM removed)"
    ) };
}

const WRITE: &str = concat!("WITH ", heads!(""), " SELECT * FROM won UNION ALL SELECT * FROM fence");

/// A change without a value is a removal. The addresses of rows are current: the statement's snapshot has the head's
/// expected version, and so the child's latest rows.
#[rustfmt::skip]
macro_rules! rows { () => {
    ", changes AS MATERIALIZED (
        SELECT * FROM unnest($10::bytea[], $11::text[], $12::text[], $13::bytea[], $14::bigint[], $15::bytea[])
            c (version, space, id, key, expires, value)
        WHERE version = ANY (ARRAY(SELECT * FROM won))),
    puts AS (
        INSERT INTO process_hub_rows (space, id, key, expires, value)
        SELECT space, id, key, expires, value FROM changes WHERE value IS NOT NULL
        ON CONFLICT (space, id, key) DO UPDATE SET expires = excluded.expires, value = excluded.value),
    removals AS (
        DELETE FROM process_hub_rows WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM process_hub_rows WHERE space = c.space AND id = c.id AND key = c.key)
            FROM changes c WHERE c.value IS NULL)))"
} }

const WRITE_WITH_ROWS: &str = concat!("WITH ", heads!(""), rows!(), " SELECT * FROM won UNION ALL SELECT * FROM fence");

/// A head with a version in `$16` gets the values in `$17` to `$22`, and loses all others.
#[rustfmt::skip]
macro_rules! indexed { ($condition:literal) => { concat!(
    heads!($condition, ", $16::bigint[]", ", indexed", ", indexed = coalesce(w.indexed, c.indexed)", ", coalesce(indexed, 0)"),
    rows!(),
    ", entries AS MATERIALIZED (
        SELECT * FROM unnest($17::bytea[], $18::text[], $19::text[], $20::text[], $21::text[], $22::bigint[])
            e (version, space, id, name, text_value, integer_value)
        WHERE version = ANY (ARRAY(SELECT * FROM won))),
    added AS (
        INSERT INTO process_hub_index AS i (space, id, name, text_value, integer_value)
        SELECT space, id, name, text_value, integer_value FROM entries
        ON CONFLICT (space, id, name) DO UPDATE SET text_value = excluded.text_value, integer_value = excluded.integer_value
        WHERE (i.text_value, i.integer_value) IS DISTINCT FROM (excluded.text_value, excluded.integer_value)),
    dropped AS (
        DELETE FROM process_hub_index WHERE ctid = ANY (ARRAY(
            SELECT i.ctid FROM w, LATERAL (SELECT ctid, name FROM process_hub_index WHERE space = w.space AND id = w.id OFFSET 0) i
            WHERE w.indexed IS NOT NULL AND w.version = ANY (ARRAY(SELECT * FROM won))
                AND (w.version, i.name) NOT IN (SELECT version, name FROM entries))))"
) } }

const WRITE_WITH_INDEX: &str = concat!("WITH ", indexed!(""), " SELECT * FROM won UNION ALL SELECT * FROM fence");

/// Rule 102: the writes `$23` take the messages `$25` of the hubs `$24`. A write loses unless it has locked all of its
/// messages, unparked and at the addresses that the statement's snapshot has.
#[rustfmt::skip]
macro_rules! taking { ($writes:ident $(, $more:expr)?) => { concat!(
    "WITH taken AS MATERIALIZED (
        SELECT version, (SELECT ctid FROM process_hub_inbox WHERE hub = t.hub AND number = t.number) AS seen,
            (SELECT CASE WHEN NOT parked THEN ctid END FROM process_hub_inbox
             WHERE hub = t.hub AND number = t.number FOR UPDATE) AS locked
        FROM unnest($23::bytea[], $24::text[], $25::bigint[]) t (version, hub, number)), ",
    $writes!(" AND version NOT IN (SELECT version FROM taken WHERE (seen = locked) IS NOT TRUE)"),
    $($more,)?
    ", consumed AS (
        DELETE FROM process_hub_inbox WHERE ctid = ANY (ARRAY(SELECT seen FROM taken WHERE version IN (SELECT * FROM won))))
    SELECT * FROM won UNION ALL SELECT * FROM fence"
) } }

const TAKE_WITH_ROWS: &str = taking!(heads, rows!());
const TAKE_WITH_INDEX: &str = taking!(indexed);

/// The shortest statement that carries out a batch. The parameters keep their numbers, so a statement also gets the
/// unused ones before its last.
pub(super) fn statement<'a>(
    writes: &[Change<'a>],
    fences: &[&'a str],
    with_index: bool,
) -> (&'static str, Vec<Column<'a>>) {
    // Sort by key: concurrent batches rarely deadlock if they all lock their rows in the same order.
    let mut sorted = writes.to_vec();
    sorted.sort_by_key(|&(head, _)| &head.key);

    let full = column(writes.iter().filter_map(|(_, rows)| *rows));
    let takes = full.iter().any(|write| !write.taken.is_empty());
    let mut columns = Vec::from(head_columns(&sorted, fences));
    if !takes && !with_index && full.iter().all(|write| write.puts.is_empty() && write.removals.is_empty()) {
        return (WRITE, columns);
    }

    columns.extend(row_columns(&full));
    if !takes && !with_index {
        return (WRITE_WITH_ROWS, columns);
    }

    columns.extend(index_columns(&sorted));
    if !takes {
        return (WRITE_WITH_INDEX, columns);
    }

    columns.extend(taken_columns(&full));
    (if with_index { TAKE_WITH_INDEX } else { TAKE_WITH_ROWS }, columns)
}

pub(super) fn index_of<'a>(&(_, rows): &Change<'a>) -> Option<&'a Index> {
    rows?.index.as_deref()
}

/// `$1` to `$9`.
fn head_columns<'a>(writes: &[Change<'a>], fences: &[&'a str]) -> [Column<'a>; 9] {
    let heads = column(writes.iter().map(|(head, _)| *head));
    let contents = || heads.iter().map(|write| write.row.as_ref());
    [
        Box::new(column(heads.iter().map(|write| write.key.space.as_str()))),
        Box::new(column(heads.iter().map(|write| write.key.id.as_str()))),
        Box::new(column(heads.iter().map(|write| write.expected.as_ref().map(bytes)))),
        Box::new(column(heads.iter().map(|write| bytes(&write.version)))),
        Box::new(column(contents().map(|row| row?.due_ms.map(signed)))),
        Box::new(column(contents().map(|row| row.map(|row| row.is_deleted)))),
        Box::new(column(contents().map(|row| row.map(|row| &row.body[..])))),
        Box::new(column(heads.iter().map(|write| i16::from(write.key.shard())))),
        Box::new(fences.to_vec()),
    ]
}

/// `$10` to `$15`.
fn row_columns<'a>(writes: &[&'a RowWrite]) -> [Column<'a>; 6] {
    let changes = column(writes.iter().flat_map(|&write| {
        let puts = write.puts.iter().map(|put| (&put.key, Some(put)));
        puts.chain(write.removals.iter().map(|key| (key, None)))
            .map(move |(key, put)| (&write.head, key, put))
    }));

    [
        Box::new(column(changes.iter().map(|(head, ..)| bytes(&head.version)))),
        Box::new(column(changes.iter().map(|(head, ..)| head.key.space.as_str()))),
        Box::new(column(changes.iter().map(|(head, ..)| head.key.id.as_str()))),
        Box::new(column(changes.iter().map(|(_, key, _)| &key[..]))),
        Box::new(column(changes.iter().map(|(.., put)| put.and_then(|put| put.expires_ms).map(signed)))),
        Box::new(column(changes.iter().map(|(.., put)| put.map(|put| &put.value[..])))),
    ]
}

/// `$16` to `$22`.
fn index_columns<'a>(writes: &[Change<'a>]) -> [Column<'a>; 7] {
    let indexed = writes.iter().filter_map(|write| Some((write.0, index_of(write)?.values())));
    let entries = column(indexed.flat_map(|(head, values)| values.iter().map(move |it| (head, it.0, it.1))));
    [
        Box::new(column(writes.iter().map(|write| index_of(write).map(|index| signed(index.version()))))),
        Box::new(column(entries.iter().map(|(head, ..)| bytes(&head.version)))),
        Box::new(column(entries.iter().map(|(head, ..)| head.key.space.as_str()))),
        Box::new(column(entries.iter().map(|(head, ..)| head.key.id.as_str()))),
        Box::new(column(entries.iter().map(|(_, name, _)| name.as_str()))),
        Box::new(column(entries.iter().map(|(.., value)| value.as_text()))),
        Box::new(column(entries.iter().map(|(.., value)| value.as_integer()))),
    ]
}

/// `$23` to `$25`.
fn taken_columns<'a>(writes: &[&'a RowWrite]) -> [Column<'a>; 3] {
    let taken = column(
        writes
            .iter()
            .flat_map(|&write| write.taken.iter().map(move |it| (&write.head, *it))),
    );
    [
        Box::new(column(taken.iter().map(|(head, _)| bytes(&head.version)))),
        Box::new(column(taken.iter().map(|(head, _)| head.key.names().0))),
        Box::new(column(taken.iter().map(|(_, number)| signed(*number)))),
    ]
}
