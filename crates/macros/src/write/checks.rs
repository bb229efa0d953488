//! Warnings about attributes, and aliases that turn a wrong type into one error.
//!
//! A type that lacks serde's traits would fail at each use, a dozen times. So the generated code names that type through
//! an alias, which is the same type, but contains a constant that checks the traits. If the constant fails, the compiler
//! reports that once, and accepts the alias everywhere.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;

use crate::read::{Argument, Kind, MacroKind, Role, SerdeOptions};

fn state(kind: &Kind) -> Ident {
    format_ident!("__{}", kind.item_name("State"))
}

/// The alias of the option `reply`.
pub(super) fn shared_reply(kind: &Kind) -> Option<Ident> {
    kind.options
        .reply
        .as_ref()
        .map(|_| format_ident!("__{}", kind.item_name("Reply")))
}

/// For each `impl` that needs the traits of a durable child's state. The clause holds even if the state lacks them.
pub(super) fn state_bound(kind: &Kind) -> Option<TokenStream> {
    let state = state(kind);
    (kind.macro_kind == MacroKind::Durable).then(|| quote!(where #state: ::process_hub::__private::Stored))
}

pub(super) fn aliases(kind: &Kind) -> TokenStream {
    let checked = |name: &Ident, ty: &TokenStream, check: &str| {
        let check = Ident::new(check, ty.span());
        alias(kind, name, ty, &quote_spanned!(ty.span()=> ::process_hub::__private::#check::<#ty>()))
    };
    let mut all = TokenStream::new();
    if kind.macro_kind == MacroKind::Durable {
        all.extend(checked(&state(kind), &kind.ty(), "check_state"));
    }

    all.extend(
        shared_reply(kind)
            .zip(kind.options.reply.as_ref())
            .map(|(name, ty)| checked(&name, ty, "check")),
    );

    for method in &kind.methods {
        let mut own = Vec::from_iter(
            method
                .signature_error
                .iter()
                .map(|error| alias(kind, &method.checked_alias, &quote!(()), error)),
        );

        if method.signature_error.is_none() && method.role != Role::Alarm {
            own.extend(
                method
                    .arguments
                    .iter()
                    .map(|argument| checked(&argument.checked_alias, &argument.ty, "check")),
            );

            let is_sent = matches!(method.role, Role::Call | Role::Query) && kind.options.reply.is_none();
            if is_sent {
                own.push(checked(&method.checked_alias, &method.reply, "check"));
            }
        }

        let conditions = &method.cfg_attributes;
        all.extend(own.iter().map(|alias| quote!(#(#conditions)* #alias)));
    }

    all
}

/// Each of these forms also has correct uses, so none is an error. A macro can warn only through `deprecated`.
pub(super) fn warnings(kind: &Kind) -> TokenStream {
    let mut all = TokenStream::new();
    for method in &kind.methods {
        for (at, Argument { name, attributes, .. }) in method.arguments.iter().enumerate() {
            let options = SerdeOptions::of(attributes);
            let ignored = ["default", "with", "deserialize_with"]
                .into_iter()
                .find(|option| options.has(option));
            let ignored = ignored.filter(|_| at > 0 && super::gateway::has_bare_body(method));
            let ignored =
                ignored.map(|it| format!("`{it}` does not apply to the route's body: add the option `fields`"));
            let Some(text) = options.asymmetric_option(name).or(ignored) else { continue };

            let conditions = &method.cfg_attributes;
            let allowed = &method.allow_attributes;
            let item = Ident::new("SERDE_ATTRIBUTE", name.span());
            all.extend(quote! {
                #(#conditions)* #(#allowed)*
                const _: () = { #[deprecated = #text] const #item: () = (); #item };
            });
        }
    }

    for (function, text) in kind.suspect_callbacks() {
        let attributes = function
            .attrs
            .iter()
            .filter(|it| it.path().is_ident("cfg") || it.path().is_ident("allow"));
        let item = Ident::new("CALLBACK", function.sig.ident.span());
        all.extend(quote!(#(#attributes)* const _: () = { #[deprecated = #text] const #item: () = (); #item };));
    }

    all
}

fn alias(kind: &Kind, name: &Ident, ty: &TokenStream, check: &TokenStream) -> TokenStream {
    let allow = super::allow_lints(kind);
    quote!(#allow type #name = ::process_hub::__private::Checked<#ty, { #check }>;)
}
