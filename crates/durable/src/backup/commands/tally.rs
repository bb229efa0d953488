//! Counts the records that a command reads and writes, and erases the children that had no record.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};

use super::{Children, CommandError, Held, Pages, Session};

/// How many unreadable children, and how many differing ones, an error names.
const NAMED_UNREADABLE: usize = 10;
const NAMED_DIFFERING: usize = 8;

/// The pages that an export has read.
#[derive(Debug, Default)]
pub struct Pulled {
    /// The digest of all children's versions.
    pub digest: u64,
    /// How many children were left out.
    pub unreadable: usize,
    examples: Vec<String>,
}

impl Pulled {
    /// Counts a [page](crate::backup::RecordPage).
    pub fn add(&mut self, kind: &str, digest: u64, unreadable: &[impl Display]) {
        self.digest = self.digest.wrapping_add(digest);
        self.unreadable += unreadable.len();
        self.examples.extend(unreadable.iter().map(|id| format!("{kind} `{id}`")));
        self.examples.truncate(NAMED_UNREADABLE);
    }

    /// Fails if a child was left out.
    pub fn require_all<E: CommandError>(&self) -> Result<(), E> {
        if self.unreadable == 0 {
            return Ok(());
        }

        Err(E::found(
            &format!("{} children cannot be read: {}", self.unreadable, self.examples.join(", ")),
            "their records are damaged or half imported: import them with --replace, or delete them",
        ))
    }
}

/// The records that an import has sent, and the store's answers.
#[derive(Debug, Default)]
pub struct Tally {
    /// How many children were written.
    pub written: usize,
    /// How many children had a record already.
    pub kept: usize,
    /// How many of the kept children differ from the export.
    pub differing: usize,
    /// The first of the differing children.
    pub examples: Vec<String>,
    last_differing: String,
    pub(super) kinds: BTreeSet<String>,
    /// A hash of each child's kind and id, which takes eight bytes for a child.
    children: Vec<u64>,
    hasher: RandomState,
}

impl Tally {
    /// Counts a record. A large child has several in a row.
    pub fn sent(&mut self, kind: &str, id: &str) {
        let child = self.hasher.hash_one((kind, id));
        if self.children.last() != Some(&child) {
            self.children.push(child);
            self.kinds.insert(kind.to_owned());
        }
    }

    /// Counts the [answer](crate::Imported) to a batch.
    pub fn answered(&mut self, kind: &str, written: usize, kept: usize, differing: &[impl Display]) {
        self.written += written;
        self.kept += kept;
        for id in differing {
            let child = format!("{kind} `{id}`");
            if child != self.last_differing {
                self.differing += 1;
                if self.examples.len() < NAMED_DIFFERING {
                    self.examples.push(child.clone());
                }
                self.last_differing = child;
            }
        }
    }

    /// Fails unless every child has had its last record.
    pub fn require_whole<E: CommandError>(&self) -> Result<(), E> {
        match self.children.len().saturating_sub(self.written + self.kept) {
            0 => Ok(()),
            lacking => Err(E::found(
                &format!("{lacking} children lack their last record, and refuse calls"),
                "import the unchanged export",
            )),
        }
    }

    /// Checks that the import has replaced all its children, and erases the other children of these kinds. Returns how
    /// many were erased.
    pub(super) async fn erase_others<E: CommandError>(
        &mut self,
        session: &impl Session<E>,
        held: &Held,
        target: &impl Children<E>,
        kinds: &[String],
    ) -> Result<usize, E> {
        self.require_whole::<E>()?;
        if self.differing > 0 {
            return Err(E::found(&format!("a node has changed {} meanwhile", self.examples.join(", ")), ""));
        }

        self.children.sort_unstable();
        let mut pages = Pages::of(kinds);
        let mut count = session.progress("compared");
        let mut erased = 0;
        while let Some((kind, mut page)) = pages.next(target).await? {
            count(page.ids.len());
            page.ids
                .retain(|id| self.children.binary_search(&self.hasher.hash_one((kind, id.as_str()))).is_err());

            if !page.ids.is_empty() {
                held.check::<E>()?;
                target.erase(kind, &page.ids).await?;
                erased += page.ids.len();
            }
        }

        Ok(erased)
    }
}
