//! Tests of whole clusters that span several topics.

mod at_rest;
mod conformance;
mod custom_strategies;
mod defects;
mod large;
mod scenarios;
