//! The constants that describe a kind's parameters, with which a node reads a release that has more or fewer of them.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::ext::IdentExt;

use super::enums::Requests;
use super::slice_constant;
use crate::read::{Argument, ArgumentForm, Kind, Method, Role, SerdeOptions};

pub(super) fn of_start(kind: &Kind, start: Option<&Method>) -> TokenStream {
    let arguments = start.map_or(&[][..], |start| &start.arguments);
    constant(kind, "__START", &[signature(&[], "Tuple", arguments)])
}

/// An untagged method has no signature. Without a name, its changed message could be one for a new method.
pub(super) fn of_requests(kind: &Kind, name: &str, requests: &Requests<'_>) -> TokenStream {
    let methods = requests
        .methods
        .iter()
        .filter(|it| matches!(it.role, Role::Call | Role::Query) && !it.is_untagged);
    let signatures = methods.map(|method| {
        let style = match method.options.form {
            None => "Usual",
            Some(ArgumentForm::Fields) => "Fields",
            Some(ArgumentForm::Tuple) => "Tuple",
        };
        let names = Vec::from_iter([&method.name].into_iter().chain(&method.aliases));
        let signature = signature(&names, style, &method.arguments);
        let conditions = &method.cfg_attributes;
        quote!(#(#conditions)* #signature)
    });

    constant(kind, name, &Vec::from_iter(signatures))
}

/// The methods whose first argument is a message to another kind, each with that kind's signatures.
pub(super) fn of_answers(kind: &Kind, messages: &Requests<'_>) -> TokenStream {
    let methods = messages
        .methods
        .iter()
        .filter(|it| it.role == Role::Answer && it.signature_error.is_none());
    let answers = methods.map(|Method { cfg_attributes: conditions, name, options, .. }| {
        let asked = kind.resolve_self(&options.asked_type);
        quote!(#(#conditions)* (#name, ::process_hub::__private::messages_of::<#asked>))
    });

    let item = quote!((&'static str, fn() -> &'static [::process_hub::__private::Signature]));
    slice_constant(kind, "__ANSWERS", &item, answers)
}

fn constant(kind: &Kind, name: &str, signatures: &[TokenStream]) -> TokenStream {
    slice_constant(kind, name, &quote!(::process_hub::__private::Signature), signatures.iter().cloned())
}

fn signature(names: &[&String], style: &str, arguments: &[Argument]) -> TokenStream {
    let style = format_ident!("{style}");
    let parameters = arguments.iter().map(|argument| {
        let options = SerdeOptions::of(&argument.attributes);
        let name = options.new_name().unwrap_or_else(|| argument.name.unraw().to_string());
        let ty = &argument.checked_alias;
        let default = options.has("default").then(|| quote!(.with_default()));
        quote!(::process_hub::__private::Parameter::of::<#ty>(#name) #default)
    });

    quote! {
        ::process_hub::__private::Signature {
            names: &[#(#names),*],
            style: ::process_hub::__private::Style::#style,
            parameters: &[#(#parameters),*],
        }
    }
}
