//! Programs for the core of commit `4e9edfe`. They must compile and pass unchanged with every later commit.

#![forbid(unsafe_code)]
#![allow(deprecated)]

#[macro_use]
mod pin;

pub mod driver;
#[cfg(feature = "hub-config")]
mod hub_config;
mod memory;
mod methods;
pub mod tcp;
mod types;

pub use pin::any;

/// The result of a program, or of one of its steps.
pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// A program's name and its entry point.
pub type Program = (&'static str, fn() -> Outcome);

/// The programs of this commit.
pub const PROGRAMS: &[Program] = &[("4e9edfe/memory", memory::run)];
