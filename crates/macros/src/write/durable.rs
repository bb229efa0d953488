//! The implementation of `Durable`. It names the trait's types in full, because the state may be an enum with a variant
//! such as `Reply`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};

use super::enums::Enums;
use super::{allow_lints, checks, invoke, signatures, slice_constant, with_child_error};
use crate::read::{Kind, Method, Role};

pub(super) fn implementation(kind: &Kind, enums: &Enums<'_>) -> TokenStream {
    let ty = kind.ty();
    let name = &kind.options.kind;
    let overrides = &kind.overrides;
    let message = enums.messages.ty();
    let query = enums.queries.ty();
    let reply = enums.reply_type();
    let reads_rows = enums
        .queries
        .methods
        .iter()
        .any(|method| method.takes_context && method.cfg_attributes.is_empty());
    let rows = (reads_rows && kind.overridden("ROWS").is_none()).then(|| {
        quote!(
            const ROWS: bool = true;
        )
    });

    let alarm_names = kind.overridden("alarm").is_none().then(|| alarm_names(kind));
    let is_ambiguous = enums.messages.is_ambiguous() || enums.queries.is_ambiguous();
    let callbacks = [
        Some(handle(kind, enums)),
        Some(results(enums)),
        is_result(enums),
        Some(self::query(enums)),
        enums
            .queries
            .methods
            .iter()
            .any(|method| needs_query_rows(method))
            .then(|| query_rows(enums)),
        kind.overridden("rolls_back").is_none().then(|| rolls_back(kind, enums)),
        kind.overridden("alarm").is_none().then(|| alarm(kind)),
    ];

    let callbacks = callbacks.iter().flatten();
    let allow = allow_lints(kind);
    let message_signatures = signatures::of_requests(kind, "__MESSAGES", &enums.messages);
    let query_signatures = signatures::of_requests(kind, "__QUERIES", &enums.queries);
    let answers = signatures::of_answers(kind, &enums.messages);
    let event = super::show_event(kind);
    let bound = checks::state_bound(kind);
    quote! {
        impl ::process_hub::durable::Durable for #ty #bound {
            const KIND: &'static str = #name;
            type Message = #message;
            type Query = #query;
            type Reply = #reply;
            const HAS_UNTAGGED_METHOD: bool = #is_ambiguous;
            #message_signatures
            #query_signatures
            #answers
            #alarm_names
            #rows
            #event
            #(#allow #callbacks)*
            #(#overrides)*
        }
    }
}

fn handle(kind: &Kind, enums: &Enums<'_>) -> TokenStream {
    let arms = enums.messages.methods.iter().map(|method| {
        let conditions = &method.cfg_attributes;
        let pattern = enums.messages.value(method);
        let value = invoke(method);
        let replies = &enums.replies;
        let variant = &method.variant;
        let reply = match &kind.options.reply {
            _ if method.options.is_err_final => enums.reply(method, &quote!({ __context.make_err_final(); #value })),
            _ if method.role == Role::Call => enums.reply(method, &value),
            Some(_) => {
                let error = quote_spanned!(method.output_span=> error());
                quote!({
                    use ::process_hub::__private::NoResult as _;
                    let __reply: <Self as ::process_hub::durable::Durable>::Reply = #value;
                    if let ::core::option::Option::Some(__error) = ::process_hub::__private::Returned(&__reply).#error {
                        __context.fail(::process_hub::__private::failure(__error).child_error());
                    }
                    __reply
                })
            }
            None => {
                let outcome = outcome(method);
                quote!({
                    if let ::core::result::Result::Err(__error) = #outcome {
                        __context.fail(__error);
                    }
                    #replies::#variant
                })
            }
        };
        quote!(#(#conditions)* #pattern => #reply,)
    });

    quote! {
        async fn handle(
            &mut self,
            __message: <Self as ::process_hub::durable::Durable>::Message,
            __context: &mut ::process_hub::durable::Turn<Self>,
        ) -> <Self as ::process_hub::durable::Durable>::Reply {
            let __state = self;
            match __message { #(#arms)* }
        }
    }
}

/// Runs a method that has no caller, as a `Result<(), ChildError>`.
fn outcome(method: &Method) -> TokenStream {
    let output = &method.reply;
    let value = invoke(method);
    let outcome = quote_spanned!(method.output_span=> <#output as ::process_hub::__private::Outcome>);
    with_child_error(&quote_spanned!(method.output_span=> #outcome::into_result(#value)))
}

fn rolls_back(kind: &Kind, enums: &Enums<'_>) -> TokenStream {
    let is_err = quote!(::process_hub::__private::Returned(__reply).is_err());
    let arms = kind.with_role(Role::Call).map(|method| {
        let conditions = &method.cfg_attributes;
        let pattern = enums.reply(method, &quote!(__reply));
        quote!(#(#conditions)* #pattern => #is_err,)
    });
    let body = if kind.options.reply.is_some() {
        is_err.clone()
    } else {
        quote!(match __reply { #(#arms)* _ => false })
    };

    quote! {
        fn rolls_back(__reply: &<Self as ::process_hub::durable::Durable>::Reply) -> bool {
            use ::process_hub::__private::NoResult as _;
            #body
        }
    }
}

fn results(enums: &Enums<'_>) -> TokenStream {
    let declarations = enums
        .messages
        .methods
        .iter()
        .filter(|it| it.signature_error.is_none())
        .filter_map(|method| {
            let first = &method.arguments.first()?.ty;
            let asked = &method.options.asked_type;
            let place = method.ident.span();
            let declare = match method.role {
                Role::Result => quote_spanned!(place=> activity::<#first>),
                Role::Answer => quote_spanned!(place=> ask::<#asked>),
                Role::FailedAttempt => quote_spanned!(place=> failed_attempt::<#first>),
                Role::Unreadable => quote_spanned!(place=> unreadable),
                Role::Start | Role::Call | Role::Query | Role::Alarm => return None,
            };

            let conditions = &method.cfg_attributes;
            let names = method.arguments.iter().map(|argument| &argument.name);
            // With a type for each argument, the compiler blames the wrong one.
            let typed = method.arguments.iter().map(|argument| {
                let name = &argument.name;
                let ty = &argument.ty;
                quote!(let #name: #ty = #name;)
            });
            let message = enums.messages.value(method);
            Some(quote!(#(#conditions)* __results.#declare(|#(#names),*| { #(#typed)* #message });))
        });

    quote! {
        fn results(__results: &mut ::process_hub::durable::Results<Self>) {
            #(#declarations)*
        }
    }
}

fn is_result(enums: &Enums<'_>) -> Option<TokenStream> {
    let methods = enums
        .messages
        .methods
        .iter()
        .filter(|it| it.role.is_result() && it.signature_error.is_none());
    let arms = Vec::from_iter(methods.map(|method| {
        let conditions = &method.cfg_attributes;
        let pattern = enums.messages.value(method);
        quote!(#(#conditions)* #pattern => true,)
    }));

    (!arms.is_empty()).then(|| {
        quote! {
            fn is_result(__message: &<Self as ::process_hub::durable::Durable>::Message) -> bool {
                match __message { #(#arms)* _ => false }
            }
        }
    })
}

fn needs_query_rows(method: &Method) -> bool {
    method.is_async || method.takes_context
}

fn query_arm(enums: &Enums<'_>, method: &Method, reply: &TokenStream) -> TokenStream {
    let conditions = &method.cfg_attributes;
    let pattern = enums.queries.value(method);
    quote!(#(#conditions)* #pattern => #reply,)
}

fn query(enums: &Enums<'_>) -> TokenStream {
    let arms = enums.queries.methods.iter().map(|method| {
        let text = format!("only `Durable::query_rows` answers `{}`", method.ident);
        let reply = match needs_query_rows(method) {
            true => quote!(::core::panic!(#text)),
            false => enums.reply(method, &invoke(method)),
        };
        query_arm(enums, method, &reply)
    });

    quote! {
        fn query(
            &self,
            __query: <Self as ::process_hub::durable::Durable>::Query,
        ) -> <Self as ::process_hub::durable::Durable>::Reply {
            let __state = self;
            match __query { #(#arms)* }
        }
    }
}

fn query_rows(enums: &Enums<'_>) -> TokenStream {
    let methods = enums.queries.methods.iter().filter(|method| needs_query_rows(method));
    let arms = methods.map(|method| query_arm(enums, method, &enums.reply(method, &invoke(method))));
    quote! {
        async fn query_rows(
            self,
            __query: <Self as ::process_hub::durable::Durable>::Query,
            __context: &::process_hub::durable::Rows,
        ) -> <Self as ::process_hub::durable::Durable>::Reply {
            let __state = &self;
            match __query {
                #(#arms)*
                __query => ::process_hub::durable::Durable::query(__state, __query),
            }
        }
    }
}

fn alarm_names(kind: &Kind) -> TokenStream {
    let names = kind.with_role(Role::Alarm).flat_map(
        |Method { cfg_attributes: conditions, name, aliases, arguments, .. }| {
            let own = if arguments.is_empty() { name } else { "*" };
            aliases
                .iter()
                .map(String::as_str)
                .chain([own])
                .map(move |name| quote!(#(#conditions)* #name))
        },
    );

    slice_constant(kind, "ALARM_NAMES", &quote!(&'static str), names)
}

fn alarm(kind: &Kind) -> TokenStream {
    let mut methods = Vec::from_iter(kind.with_role(Role::Alarm));
    methods.sort_by_key(|method| method.arguments.len());

    let arms = methods.iter().map(|method| {
        let Method { cfg_attributes: conditions, name, aliases, .. } = method;
        let pattern = method
            .arguments
            .first()
            .map(|any| &any.name)
            .map_or(quote!(#name #(| #aliases)*), |it| quote!(#it));
        let outcome = outcome(method);
        quote!(#(#conditions)* #pattern => #outcome,)
    });

    quote! {
        async fn alarm(
            &mut self,
            __name: &str,
            __context: &mut ::process_hub::durable::Turn<Self>,
        ) -> ::core::result::Result<(), ::process_hub::ChildError> {
            let __state = self;
            match __name {
                #(#arms)*
                _ => ::process_hub::__private::unknown_alarm(<Self as ::process_hub::durable::Durable>::KIND, __name),
            }
        }
    }
}
