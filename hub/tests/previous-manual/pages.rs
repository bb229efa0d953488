//! The examples in the previous release's pages, as doc tests.

#[path = "hub/tests/manual/src/lib.rs"]
mod services;

#[doc = include_str!("docs/core/embedding.md")]
mod embedding {}

#[doc = include_str!("docs/core/fuzzing.md")]
mod fuzzing {}
