//! Writes the code of a kind. Each piece that can fail to compile carries the place in the user's code that is to blame.
//!
//! Local names begin with `__`, so that they differ from the user's arguments, constants and types.

mod calls;
mod checks;
mod child;
mod durable;
mod enums;
mod gateway;
mod handover;
mod signatures;

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};

use self::enums::Enums;
use crate::read::{Kind, MacroKind, Method, Role, cfg_attributes_of};

pub(crate) fn all(kind: &Kind) -> TokenStream {
    let enums = Enums::of(kind);
    let block = &kind.block;
    let ty = kind.ty();
    let aliases = checks::aliases(kind);
    let warnings = checks::warnings(kind);
    let definitions = enums.definitions();
    let publisher = kind.events.iter().map(|event| {
        let conditions = cfg_attributes_of(event);
        quote!(#(#conditions)* impl ::process_hub::Publisher for #ty { #event })
    });
    let implementation = match kind.macro_kind {
        MacroKind::Child => child::implementation(kind, &enums),
        MacroKind::Durable => durable::implementation(kind, &enums),
    };
    let (traits, implementations): (Vec<_>, Vec<_>) = calls::traits(kind, &enums).into_iter().unzip();
    let wrappers = calls::wrappers(kind, &enums);
    let routes = gateway::items(kind, &enums);
    let allow = allow_lints(kind);
    quote! {
        #block
        #aliases
        #warnings
        #definitions
        #implementation
        #(#publisher)*
        #(#traits)*
        #allow
        const _: () = { #wrappers #routes #(#implementations)* };
    }
}

/// The method of the kind's trait that shows its event to the check of a release.
fn show_event(kind: &Kind) -> TokenStream {
    let methods = kind.events.iter().map(|event| {
        let conditions = cfg_attributes_of(event);
        quote! {
            #(#conditions)*
            fn __show_event(__to: &mut impl ::process_hub::__private::MovedType) {
                ::process_hub::__private::MovedType::is_event_of::<Self>(__to);
            }
        }
    });
    quote!(#(#methods)*)
}

/// Silences the lints that the user could not satisfy in generated code.
fn allow_lints(kind: &Kind) -> TokenStream {
    // Only where needed, because a crate may forbid this lint.
    let mut attributes = kind.methods.iter().flat_map(|method| &method.caller_attributes);
    let deprecated = attributes
        .any(|it| it.path().is_ident("deprecated"))
        .then(|| quote!(#[allow(deprecated)]));
    quote! {
        #[allow(dead_code, missing_debug_implementations, non_camel_case_types, private_bounds, private_interfaces)]
        #[allow(unreachable_code, unreachable_patterns, unreachable_pub, unused_imports, unused_variables)]
        #[allow(clippy::all, clippy::pedantic, clippy::expect_used)]
        #deprecated
    }
}

/// A constant of the kind's trait whose value is a slice. The slice comes from a function, because the compiler crashes
/// on such a literal in an `impl` whose state has failed its check.
fn slice_constant(
    kind: &Kind,
    name: &str,
    item: &TokenStream,
    items: impl Iterator<Item = TokenStream>,
) -> TokenStream {
    let name = Ident::new(name, Span::call_site());
    let allow = allow_lints(kind);
    quote! {
        #allow
        const #name: &'static [#item] = {
            const fn __items() -> &'static [#item] {
                const { &[#(#items),*] }
            }
            __items()
        };
    }
}

/// Runs a method, with its arguments in variables of their names, and its context in `__context`.
fn invoke(method: &Method) -> TokenStream {
    if method.signature_error.is_some() {
        return quote!(::core::unreachable!());
    }

    // These variables must resolve like their definitions, also when the block comes from a `macro_rules!`.
    let local = |name| Ident::new(name, Span::call_site());
    let inputs = (method.role != Role::Start).then(|| local("__state")).into_iter();
    let inputs = inputs.chain(method.arguments.iter().map(|argument| argument.name.clone()));
    let inputs = inputs.chain(method.takes_responder.then(|| local("__responder")));
    let inputs = inputs.chain(method.takes_context.then(|| local("__context")));
    let ident = &method.ident;
    let call = quote_spanned!(ident.span()=> Self::#ident(#(#inputs),*));
    if method.is_async {
        quote_spanned!(ident.span()=> ::process_hub::__private::sendable(#call).await)
    } else {
        call
    }
}

/// Turns the user's error in a `Result` into a `ChildError`, with its causes.
fn with_child_error(result: &TokenStream) -> TokenStream {
    quote!(#result.map_err(|__error| ::process_hub::__private::failure(&__error).child_error()))
}
