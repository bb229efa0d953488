//! Programs for the crates of commit `2fa9f2a`. They must compile and pass unchanged with every later commit.

#![forbid(unsafe_code)]
#![allow(deprecated)]

mod admin;
mod common;
mod embedding;
mod handles;
mod mixed;
mod record;
mod types {
    mod core;
    mod hub;
    mod tcp;
    mod viewer;
}

/// The programs of this commit.
pub const PROGRAMS: &[promise_4e9edfe::Program] = &[
    ("2fa9f2a/admin", admin::run),
    ("2fa9f2a/embedding", embedding::run),
    ("2fa9f2a/handles", handles::run),
    ("2fa9f2a/mixed", mixed::run),
    ("2fa9f2a/record", record::run),
];
