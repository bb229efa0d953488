//! How all members come to know the same.

mod idle;
mod large_starts;
mod merge;
mod rows;
