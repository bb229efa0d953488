//! The attribute macros of ProcessHub, which turn the methods of a type into a kind of child. Use them through the
//! crate `process-hub`, which re-exports both: the generated code names that crate.
//!
//! | for | write | on an `impl` block, which then implements |
//! |---|---|---|
//! | an ordinary child | [`#[process_hub::child(kind = "game", handover)]`](macro@child) | `Child` |
//! | a durable child | [`#[process_hub::durable(kind = "order")]`](macro@durable) | `Durable` |
//!
//! The manual is the directory `docs` of the project's source. Begin with `docs/start/tutorial.md`.

#![forbid(unsafe_code)]

mod read;
#[cfg(test)]
mod tests;
mod write;

use proc_macro2::TokenStream;
use quote::quote;

use crate::read::{Errors, Kind, MacroKind};

#[doc = include_str!("child.md")]
#[proc_macro_attribute]
pub fn child(options: proc_macro::TokenStream, block: proc_macro::TokenStream) -> proc_macro::TokenStream {
    expand(MacroKind::Child, options.into(), block.into()).into()
}

#[doc = include_str!("durable.md")]
#[proc_macro_attribute]
pub fn durable(options: proc_macro::TokenStream, block: proc_macro::TokenStream) -> proc_macro::TokenStream {
    expand(MacroKind::Durable, options.into(), block.into()).into()
}

/// After a mistake this still writes as much as it can, so that the users of the kind get no errors of their own.
fn expand(sort: MacroKind, options: TokenStream, block: TokenStream) -> TokenStream {
    let mut errors = Errors::default();
    let code = match Kind::read(sort, options, block, &mut errors) {
        Ok(kind) => write::all(&kind),
        Err(unchanged) => unchanged,
    };
    quote!(#errors #code)
}
