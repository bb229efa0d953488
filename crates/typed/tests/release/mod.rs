//! Clusters whose nodes run different releases of a program.

mod bad_release;
mod changed_types;
mod ignored_fields;
