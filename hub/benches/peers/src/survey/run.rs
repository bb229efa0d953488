//! The inputs of one measurement, and the ways to time it.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cpu_time::ProcessTime;
use process_hub::Metadata;
use process_hub::prelude::*;

use super::{Shape, tally};
use crate::Result;

/// This many children share a tag.
pub const TAGGED: usize = 10;
/// An operation that can be repeated runs for at least this long.
const SPAN: Duration = Duration::from_millis(60);
/// A prime that divides no size, so that its multiples visit every number.
const STRIDE: usize = 7_919;

#[derive(Clone, Copy)]
pub struct Run {
    pub shape: &'static Shape,
    pub size: usize,
}

impl Run {
    pub fn name(self, number: usize) -> String {
        format!("{}{number}", self.shape.id_prefix)
    }

    pub fn ids(self) -> Result<Vec<ChildId>> {
        (0..self.size).map(|number| Ok(self.name(number).parse()?)).collect()
    }

    /// The keys and texts that the shape gives to a child. Few, some and all children share a text.
    pub fn metadata(self, number: usize) -> Vec<(&'static str, String)> {
        if !self.shape.has_metadata {
            return Vec::new();
        }

        vec![
            ("owner", format!("owner-{number}")),
            ("region", format!("region-{}", number % 7)),
            ("tier", "standard".to_owned()),
        ]
    }

    pub fn spec<C: Child<Args = ()>>(self, number: usize) -> Result<ChildSpec> {
        let mut metadata = Metadata::new();
        for (key, text) in self.metadata(number) {
            metadata = metadata.with(key, &text);
        }
        Ok(ChildSpec::of::<C>(self.name(number), ())?.metadata(metadata))
    }

    pub fn specs<C: Child<Args = ()>>(self) -> Result<Vec<ChildSpec>> {
        (0..self.size).map(|number| self.spec::<C>(number)).collect()
    }

    pub fn payload(self) -> Bytes {
        vec![7; self.shape.message_bytes].into()
    }

    /// The name under which the table finds a figure of this run.
    pub fn key(self, figure: &str) -> String {
        format!("{}/{figure}/{}", self.shape.name, self.size)
    }

    pub fn report(self, figure: &str, value: f64) {
        crate::report(&self.key(figure), value);
    }

    /// Reports the seconds for each of `units`.
    pub fn report_time(self, figure: &str, took: Duration, units: usize) {
        assert!(units > 0, "`{figure}` has timed no work");
        self.report(figure, took.as_secs_f64() / units as f64);
    }

    /// Reports the processor time of `work`, for each of its `units`.
    pub async fn time<T>(self, figure: &str, units: usize, work: impl Future<Output = Result<T>>) -> Result<T> {
        let began = ProcessTime::now();
        let output = work.await?;
        self.report_time(figure, began.elapsed(), units);
        Ok(output)
    }

    /// Reports the processor time for each step that the tally still has to make to `total`.
    pub async fn time_tally(self, figure: &str, total: usize) {
        let remaining = total - tally::total();
        let began = ProcessTime::now();
        tally::reaches(total).await;
        self.report_time(figure, began.elapsed(), remaining);

        assert_eq!(tally::total(), total);
    }

    /// Repeats `operation`, and reports the processor time for each of its `units`. The operation gets a number below
    /// the size. The numbers are scattered, so that a large table does not stay in the cache.
    pub async fn repeat(
        self,
        figure: &str,
        units: usize,
        mut operation: impl AsyncFnMut(usize) -> Result<()>,
    ) -> Result<()> {
        // The first round may build what the later ones use.
        operation(0).await?;

        let end = Instant::now() + SPAN;
        let began = ProcessTime::now();
        let mut rounds = 0;
        let mut number = 0;
        while rounds == 0 || Instant::now() < end {
            // The batches grow, so that reading the clock adds nothing to a short operation.
            let batch = 1 + rounds / 4;
            for _ in 0..batch {
                number = (number + STRIDE) % self.size;
                operation(number).await?;
            }
            rounds += batch;
        }

        self.report_time(figure, began.elapsed(), rounds * units);
        Ok(())
    }
}

/// The tag of the child with this number.
pub fn tag(number: usize) -> String {
    format!("group-{}", number / TAGGED)
}

/// A private temporary directory, which is removed with this value.
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new() -> Result<Self> {
        let path = std::env::temp_dir().join(format!("process-hub-survey-{}", std::process::id()));
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
