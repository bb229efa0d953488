//! The implementation of `Child`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::ImplItem;
use syn::ext::IdentExt;
use syn::spanned::Spanned;

use super::enums::{Enums, tuple};
use super::{allow_lints, invoke, signatures, with_child_error};
use crate::read::{Kind, Method, Role, cfg_attributes_of};

pub(super) fn implementation(kind: &Kind, enums: &Enums<'_>) -> TokenStream {
    let ty = kind.ty();
    let name = &kind.options.kind;
    let overrides = &kind.overrides;
    let allow = allow_lints(kind);
    let message = enums.messages.ty();
    let reply = enums.reply_type();
    let start = kind.with_role(Role::Start).next();
    let arguments = start.map_or(&[][..], |start| &start.arguments);
    let args = tuple(arguments.iter().map(|argument| &argument.checked_alias));
    let pattern = tuple(arguments.iter().map(|argument| &argument.name));
    let started = match start {
        Some(start) => {
            let output = &start.reply;
            let value = invoke(start);
            let started = quote_spanned!(start.output_span=> <#output as ::process_hub::__private::Started<Self>>);
            with_child_error(&quote_spanned!(start.output_span=> #started::into_result(#value)))
        }
        None => quote_spanned!(ty.span()=> <#ty as ::process_hub::__private::StartsByDefault>::start()),
    };

    let subscriber = kind.presence.iter().find(|item| matches!(item, ImplItem::Type(_)));
    let conditions: Vec<_> = subscriber.into_iter().flat_map(cfg_attributes_of).collect();
    let items = &kind.presence;
    let accept_subscribers = subscriber.map(|_| quote!(#(#conditions)* __context.accept_subscribers();));
    let presence = subscriber.map(|_| quote!(#(#conditions)* impl ::process_hub::Presence for #ty { #(#items)* }));

    let handover = super::handover::callbacks(kind);
    let choice = super::handover::demand_choice(kind);
    let event = super::show_event(kind);
    let show_subscriber = subscriber.map(|_| {
        quote! {
            #(#conditions)*
            fn __show_subscriber(__to: &mut impl ::process_hub::__private::MovedType) {
                ::process_hub::__private::MovedType::is::<<Self as ::process_hub::Presence>::Subscriber>(__to);
            }
        }
    });
    let mailbox = kind.options.mailbox.iter();
    let idle = kind.options.idle.iter();
    let start_signature = signatures::of_start(kind, start);
    let message_signatures = signatures::of_requests(kind, "__MESSAGES", &enums.messages);
    let arms = enums.messages.methods.iter().map(|method| arm(enums, method));
    let reads = enums.messages.methods.iter().map(|method| read_arm(enums, method));
    let error_arms = enums.messages.methods.iter().map(|method| error_arm(enums, method));
    let failure_arms = enums.messages.methods.iter().map(|method| failure_arm(kind, enums, method));
    quote! {
        impl ::process_hub::Child for #ty {
            const KIND: &'static str = #name;
            #(const MAILBOX_CAPACITY: ::core::option::Option<u32> = ::core::option::Option::Some(#mailbox);)*
            #(const IDLE_TIMEOUT: ::core::option::Option<::core::time::Duration> = ::core::option::Option::Some(#idle);)*
            type Args = #args;
            type Message = #message;
            type Reply = #reply;
            #start_signature
            #message_signatures

            #allow
            async fn start(
                #pattern: <Self as ::process_hub::Child>::Args,
                __context: &mut ::process_hub::Context<Self>,
            ) -> ::core::result::Result<Self, ::process_hub::ChildError> {
                #accept_subscribers
                #started
            }

            #allow
            async fn handle(
                &mut self,
                __message: <Self as ::process_hub::Child>::Message,
                __context: &mut ::process_hub::Context<Self>,
            ) -> <Self as ::process_hub::Child>::Reply {
                let __state = self;
                match __message { #(#arms)* }
            }

            #allow
            fn only_reads(__message: &<Self as ::process_hub::Child>::Message) -> bool {
                match *__message { #(#reads)* }
            }

            fn __as_debug(&self) -> ::core::option::Option<&dyn ::core::fmt::Debug> {
                #[allow(unused_imports)]
                use ::process_hub::__private::NotDebug as _;
                ::process_hub::__private::MaybeDebug(self).get()
            }

            #allow
            #[inline]
            #[allow(unreachable_patterns, unused_imports)]
            fn __is_error(__reply: &<Self as ::process_hub::Child>::Reply) -> bool {
                use ::process_hub::__private::NotResult as _;
                match __reply { #(#error_arms)* _ => false }
            }

            #allow
            #[cold]
            fn __failure(
                __reply: &<Self as ::process_hub::Child>::Reply,
            ) -> ::core::option::Option<::process_hub::__private::MethodFailure> {
                use ::process_hub::__private::NotResult as _;
                match __reply { #(#failure_arms)* _ => ::core::option::Option::None }
            }

            #handover
            #event
            #show_subscriber
            #(#overrides)*
        }

        #presence
        #choice
    }
}

fn read_arm(enums: &Enums<'_>, method: &Method) -> TokenStream {
    let conditions = &method.cfg_attributes;
    let pattern = enums.messages.any_value(method);
    let only_reads = method.only_reads;
    quote!(#(#conditions)* #pattern => #only_reads,)
}

fn arm(enums: &Enums<'_>, method: &Method) -> TokenStream {
    let conditions = &method.cfg_attributes;
    let pattern = enums.messages.value(method);
    let value = invoke(method);
    let replies = &enums.replies;
    let variant = &method.variant;
    let reply = if method.takes_responder {
        quote!({
            let __responder = __context.reply_later().map(#replies::#variant);
            #value;
            #replies::RepliesLater
        })
    } else {
        enums.reply(method, &value)
    };
    quote!(#(#conditions)* #pattern => #reply,)
}

fn error_arm(enums: &Enums<'_>, method: &Method) -> TokenStream {
    let conditions = &method.cfg_attributes;
    let pattern = enums.reply(method, &quote!(__value));
    quote!(#(#conditions)* #pattern => ::process_hub::__private::MaybeResult(__value).error().is_some(),)
}

fn failure_arm(kind: &Kind, enums: &Enums<'_>, method: &Method) -> TokenStream {
    let conditions = &method.cfg_attributes;
    let pattern = enums.reply(method, &quote!(__value));
    // A reply of a shared type does not show its method.
    let name = if kind.options.reply.is_some() {
        quote!(::core::option::Option::None)
    } else {
        let name = method.ident.unraw().to_string();
        quote!(::core::option::Option::Some(#name))
    };

    quote! {
        #(#conditions)*
        #pattern => ::process_hub::__private::MaybeResult(__value).error().map(|__error| {
            let __error = ::process_hub::__private::failure(__error).child_error();
            ::process_hub::__private::MethodFailure { method: #name, error: __error }
        }),
    }
}
