//! Whole clusters, across topics.

mod at_rest;
mod conformance;
mod custom_strategies;
mod defects;
mod large;
mod scenarios;
