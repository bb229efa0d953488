//! The typed methods: one trait for each handle of the kind, and for each method a type that ties it to its reply.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote};

use super::enums::Enums;
use super::{allow_lints, checks, gateway};
use crate::read::{Argument, Kind, MacroKind, Method, Role};

/// One typed method.
pub(super) struct TypedMethod<'a> {
    pub(super) method: &'a Method,
    /// Whether the method is the variant that takes an idempotency key, in `key()`.
    pub(super) takes_key: bool,
    pub(super) receiver: TokenStream,
    pub(super) arguments: &'a [Argument],
    pub(super) output: TokenStream,
    pub(super) body: TokenStream,
}

impl TypedMethod<'_> {
    fn signature(&self) -> TokenStream {
        let Self { method, receiver, arguments, output, .. } = self;
        let conditions = &method.cfg_attributes;
        let parameters = arguments.iter().map(|Argument { name, ty, .. }| quote!(#name: #ty));
        let own = &method.ident;
        if self.takes_key {
            let once = format_ident!("{own}_once");
            let key = key();
            quote!(#(#conditions)* fn #once(#receiver, #key: &str, #(#parameters),*) -> #output)
        } else {
            quote!(#(#conditions)* fn #own(#receiver, #(#parameters),*) -> #output)
        }
    }

    /// The method in the trait.
    fn declaration(&self, kind_name: &Ident) -> TokenStream {
        let own = &self.method.ident;
        let description = prose(&self.method.description);
        let manner = if self.takes_key { " under an idempotency key" } else { "" };
        let documentation = format!("{description}\n\nRuns `{kind_name}::{own}` on the child{manner}.");
        let documentation = documentation.trim_start();

        let for_callers = &self.method.caller_attributes;
        let signature = self.signature();
        quote!(#[doc = #documentation] #(#for_callers)* #signature;)
    }

    /// The method in the trait's implementation.
    fn definition(&self) -> TokenStream {
        let signature = self.signature();
        let body = &self.body;
        quote!(#[inline] #[track_caller] #signature { #body })
    }
}

/// A parameter that differs from an argument of the same name.
pub(super) fn key() -> Ident {
    Ident::new("key", Span::mixed_site())
}

/// The output and the body of a typed method whose `body` makes a future.
pub(super) fn future(value: &TokenStream, error: &TokenStream, body: &TokenStream) -> (TokenStream, TokenStream) {
    let output =
        quote!(::process_hub::__private::Answer<impl ::core::marker::Send, ::core::result::Result<#value, #error>>);
    (output, quote!(::process_hub::__private::answer(#body)))
}

pub(super) fn callable(kind: &Kind) -> impl Iterator<Item = &Method> {
    kind.methods
        .iter()
        .filter(|method| matches!(method.role, Role::Call | Role::Query))
}

/// The values of [`TypedMethod::takes_key`] for a durable method. A method of the user keeps its name.
pub(super) fn variants(kind: &Kind, method: &Method) -> impl Iterator<Item = bool> + use<> {
    let once = format_ident!("{}_once", method.ident);
    let has_once = method.role == Role::Call && callable(kind).all(|other| other.ident != once);
    [false].into_iter().chain(has_once.then_some(true))
}

/// Each trait, with its implementation.
pub(super) fn traits(kind: &Kind, enums: &Enums<'_>) -> Vec<(TokenStream, TokenStream)> {
    let ty = kind.ty();
    if kind.macro_kind == MacroKind::Child {
        let methods = callable(kind).map(|method| on_child_ref(enums, method));
        // A streamed reply needs a node.
        let tests = callable(kind)
            .filter(|it| it.streamed.is_none())
            .map(|method| on_test_child(kind, enums, method));
        return vec![
            extension_trait(kind, "Calls", &quote!(::process_hub::ChildRef<#ty>), methods),
            extension_trait(kind, "TestCalls", &quote!(::process_hub::testing::TestChild<#ty>), tests),
        ];
    }

    let calls = callable(kind).flat_map(|it| variants(kind, it).map(|takes_key| on_durable_ref(enums, it, takes_key)));
    let tests = callable(kind).map(|method| on_test_child(kind, enums, method));
    let mut traits = vec![
        extension_trait(kind, "Calls", &quote!(::process_hub::durable::DurableRef<#ty>), calls),
        extension_trait(kind, "TestCalls", &quote!(::process_hub::durable::testing::TestChild<#ty>), tests),
    ];
    traits.extend(gateway::client(kind, enums));
    traits
}

/// The trait that gives `handle` these methods, and its implementation.
pub(super) fn extension_trait<'a>(
    kind: &Kind,
    suffix: &str,
    handle: &TokenStream,
    methods: impl Iterator<Item = TypedMethod<'a>>,
) -> (TokenStream, TokenStream) {
    let name = kind.item_name(suffix);
    let bound = checks::state_bound(kind);
    let allow = allow_lints(kind);
    let kind_name = kind.item_name("");

    let mut declarations = Vec::new();
    let mut definitions = Vec::new();
    for method in methods {
        declarations.push(method.declaration(&kind_name));
        definitions.push(method.definition());
    }

    let documentation = format!("The methods of the kind `{kind_name}`, on its handle.");
    // Rustdoc checks each comment at the user's method. In the copy, a link to `Self` would be reported as broken.
    let allow = quote!(#allow #[allow(rustdoc::broken_intra_doc_links, rustdoc::private_intra_doc_links)]);
    (
        quote!(#[doc = #documentation] #allow pub trait #name { #(#declarations)* }),
        quote!(impl #name for #handle #bound { #(#definitions)* }),
    )
}

/// A doc comment without its code blocks, which would run as tests once more for each trait.
fn prose(comment: &str) -> String {
    let mut lines = Vec::new();
    let mut in_code = false;
    for line in comment.lines().map(str::trim) {
        let is_fence = line.starts_with("```") || line.starts_with("~~~");
        if is_fence {
            in_code = !in_code;
        } else if !in_code {
            lines.push(line);
        }
    }

    lines.join("\n")
}

fn on_child_ref<'a>(enums: &Enums<'_>, method: &'a Method) -> TypedMethod<'a> {
    let (reply, send) = match &method.streamed {
        Some(item) => (quote!(::process_hub::ReplyStream<#item>), quote!(stream)),
        None => (enums.reply_of(method).clone(), quote!(ask)),
    };
    let wrapped = wrapped(enums, method);
    let (output, body) = future(&reply, &quote!(::process_hub::CallError), &quote!(Self::#send(self, #wrapped)));
    TypedMethod {
        method,
        takes_key: false,
        receiver: quote!(&self),
        arguments: &method.arguments,
        output,
        body,
    }
}

fn on_durable_ref<'a>(enums: &Enums<'_>, method: &'a Method, takes_key: bool) -> TypedMethod<'a> {
    let key = key();
    let wrapped = wrapped(enums, method);
    let body = match (method.role, takes_key) {
        (Role::Query, _) => quote!(Self::read(self, #wrapped)),
        (_, true) => quote!(Self::ask_once(self, #key, #wrapped)),
        (_, false) => quote!(Self::ask(self, #wrapped)),
    };

    let (output, body) = future(enums.reply_of(method), &quote!(::process_hub::durable::DurableError), &body);
    TypedMethod {
        method,
        takes_key,
        receiver: quote!(&self),
        arguments: &method.arguments,
        output,
        body,
    }
}

fn on_test_child<'a>(kind: &Kind, enums: &Enums<'_>, method: &'a Method) -> TypedMethod<'a> {
    let request = enums.requests_of(method).value(method);
    let unwrap = reply_extractor(kind, method);
    let (receiver, run) = match method.role {
        Role::Query => (quote!(&self), quote!(query)),
        _ => (quote!(&mut self), quote!(call)),
    };
    let body = quote!(#unwrap(Self::#run(self, #request)).expect("each method has its own reply"));
    let output = enums.reply_of(method).clone();
    TypedMethod { method, takes_key: false, receiver, arguments: &method.arguments, output, body }
}

/// The type that ties a method's message to its reply.
fn wrapper(method: &Method) -> Ident {
    format_ident!("__{}", method.ident, span = Span::call_site())
}

fn wrapper_trait(kind: &Kind, method: &Method) -> TokenStream {
    let ty = kind.ty();
    match (kind.macro_kind, method.role) {
        (MacroKind::Child, _) => quote!(::process_hub::MessageFor<#ty>),
        (_, Role::Query) => quote!(::process_hub::durable::QueryTo<#ty>),
        _ => quote!(::process_hub::durable::MessageTo<#ty>),
    }
}

fn wrapped(enums: &Enums<'_>, method: &Method) -> TokenStream {
    let wrapper = wrapper(method);
    let request = enums.requests_of(method).value(method);
    quote!(#wrapper { request: #request })
}

/// The function that takes a method's reply out of the kind's.
pub(super) fn reply_extractor(kind: &Kind, method: &Method) -> TokenStream {
    let wrapper = wrapper(method);
    let wrapper_trait = wrapper_trait(kind, method);
    quote!(<#wrapper as #wrapper_trait>::from_reply)
}

/// The [`wrapper`] type of each method.
pub(super) fn wrappers(kind: &Kind, enums: &Enums<'_>) -> TokenStream {
    callable(kind).map(|method| wrapper_definition(kind, enums, method)).collect()
}

fn wrapper_definition(kind: &Kind, enums: &Enums<'_>, method: &Method) -> TokenStream {
    let conditions = &method.cfg_attributes;
    let wrapper = wrapper(method);
    let wrapper_trait = wrapper_trait(kind, method);
    let request = enums.requests_of(method).ty();
    let reply = enums.reply_of(method);
    let replies = enums.reply_type();
    let into = if method.role == Role::Query {
        quote!(into_query)
    } else {
        quote!(into_message)
    };

    let pattern = enums.reply(method, &quote!(__reply));
    let bound = checks::state_bound(kind);
    quote! {
        #(#conditions)*
        struct #wrapper { request: #request }

        #(#conditions)*
        impl #wrapper_trait for #wrapper #bound {
            type Reply = #reply;

            #[inline]
            fn #into(self) -> #request {
                self.request
            }

            #[inline]
            fn from_reply(__reply: #replies) -> ::core::option::Option<#reply> {
                match __reply {
                    #pattern => ::core::option::Option::Some(__reply),
                    _ => ::core::option::Option::None,
                }
            }
        }
    }
}
