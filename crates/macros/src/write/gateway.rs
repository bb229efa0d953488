//! The routes of the public methods, and their typed methods on the gateway's client.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::ext::IdentExt;

use super::calls::{self, TypedMethod};
use super::checks;
use super::enums::{self, Enums};
use crate::read::{Argument, ArgumentForm, Kind, MacroKind, Method, Role, SerdeOptions};

/// The body of a request to a public method.
struct Body<'a> {
    arguments: &'a [Argument],
    ty: TokenStream,
    /// The body as a pattern or an expression, with the arguments in variables of their names.
    value: TokenStream,
    form: ArgumentForm,
}

impl<'a> Body<'a> {
    fn of(method: &'a Method) -> Self {
        let arguments = method
            .arguments
            .get(method.options.takes_principal.into()..)
            .unwrap_or_default();
        let form = method.form_of(arguments.len());
        let names = arguments.iter().map(|argument| &argument.name);
        let (ty, value) = match form {
            ArgumentForm::Fields => {
                let name = format_ident!("__{}Body", method.variant, span = Span::call_site());
                (quote!(#name), quote!(#name { #(#names),* }))
            }
            ArgumentForm::Tuple => {
                (enums::tuple(arguments.iter().map(|argument| &argument.checked_alias)), enums::tuple(names))
            }
        };

        Self { arguments, ty, value, form }
    }
}

fn public(kind: &Kind) -> impl Iterator<Item = &Method> {
    kind.methods.iter().filter(|method| method.options.is_public)
}

/// Whether the method has a route whose body lacks the names of the arguments.
pub(super) fn has_bare_body(method: &Method) -> bool {
    method.options.is_public && Body::of(method).form == ArgumentForm::Tuple
}

fn route(method: &Method) -> String {
    method.options.route.clone().unwrap_or_else(|| method.ident.unraw().to_string())
}

/// The types of the bodies, and the implementations of `Public` and of the client's `Kind`.
pub(super) fn items(kind: &Kind, enums: &Enums<'_>) -> TokenStream {
    let ty = kind.ty();
    let name = &kind.options.kind;
    let bound = checks::state_bound(kind);
    let mut items = TokenStream::new();
    if cfg!(feature = "client") && kind.macro_kind == MacroKind::Durable {
        items.extend(quote! {
            impl ::process_hub::client::Kind for #ty {
                const NAME: &'static str = #name;
            }
        });
    }

    for (method, body) in public(kind).map(|method| (method, Body::of(method))) {
        if cfg!(any(feature = "client", feature = "gateway")) && body.form == ArgumentForm::Fields {
            let conditions = &method.cfg_attributes;
            let serde = enums::serde();
            let name = &body.ty;
            let fields = enums::fields(body.arguments);
            items.extend(quote!(#(#conditions)* #serde struct #name #fields));
        }
    }

    if cfg!(feature = "gateway") && public(kind).next().is_some() {
        let endpoints = public(kind).map(|method| endpoint(kind, enums, method));
        items.extend(quote! {
            impl ::process_hub::gateway::Public for #ty #bound {
                fn endpoints(__exposed: ::process_hub::gateway::Exposed<Self>) -> ::process_hub::gateway::Exposed<Self> {
                    use ::process_hub::admin::__private::Fallback as _;
                    #(#endpoints)*
                    __exposed
                }
            }
        });
    }

    items
}

/// For a type without a schema or without statuses, the compiler picks the methods of `Fallback`, which do nothing.
fn endpoint(kind: &Kind, enums: &Enums<'_>, method: &Method) -> TokenStream {
    let Body { arguments, ty, value, form } = Body::of(method);
    let route = route(method);
    let request = enums.requests_of(method).value(method);
    let unwrap = calls::reply_extractor(kind, method);
    let create = match (method.role, method.arguments.first().filter(|_| method.options.takes_principal)) {
        (_, Some(Argument { name, .. })) => {
            quote!(query_as(#route, |#name, #value| { let #name = ::core::convert::Into::into(#name); #request }, #unwrap))
        }
        (Role::Query, None) => quote!(query(#route, |#value| #request, #unwrap)),
        (_, None) => quote!(call(#route, |#value| #request, #unwrap)),
    };

    let description = Some(&method.description)
        .filter(|text| !text.is_empty())
        .map(|text| quote!(.description(#text)));
    let existing = method.options.needs_existing.then(|| quote!(.existing()));
    let body = match (form, TokenStream::from_iter(arguments.iter().filter_map(field))) {
        (ArgumentForm::Tuple, _) => quote!(.body_schema()),
        (_, fields) if fields.is_empty() => quote!(.field(::process_hub::gateway::Field::<()>::flattened())),
        (_, fields) => fields,
    };

    let conditions = &method.cfg_attributes;
    let reply = enums.checked_reply_of(method);
    quote! {
        #(#conditions)*
        let __exposed = __exposed.endpoint(
            ::process_hub::gateway::Endpoint::<Self, #ty, #reply>::#create
                #description #existing .statuses() #body .reply_schema().error_schema(),
        );
    }
}

/// Follows each of serde's options that affects the reading of a field.
fn field(Argument { name, checked_alias: checked, attributes, .. }: &Argument) -> Option<TokenStream> {
    let options = Some(SerdeOptions::of(attributes)).filter(|it| !it.has("skip") && !it.has("skip_deserializing"))?;
    // A custom function may read any JSON, and serde then demands the field even for an `Option`.
    let name = options.name(name, "deserialize");
    let is_custom = options.has("with") || options.has("deserialize_with");
    let field = match (options.has("flatten"), options.has("default"), is_custom) {
        (true, ..) => quote!(flattened()),
        (_, true, _) => quote!(optional(#name)),
        (.., true) => quote!(required(#name)),
        _ => quote!(by_type(#name)),
    };

    let schema = (!is_custom).then(|| quote!(.schema()));
    Some(quote!(.field(::process_hub::gateway::Field::<#checked>::#field #schema)))
}

/// The trait for the client's handle, with its implementation.
pub(super) fn client(kind: &Kind, enums: &Enums<'_>) -> Option<(TokenStream, TokenStream)> {
    public(kind).next().filter(|_| cfg!(feature = "client"))?;
    let typed = |method, is_once| {
        let Body { arguments, ty, value, .. } = Body::of(method);
        let route = route(method);
        let key = calls::key();
        let send = match (method.role, is_once) {
            (Role::Query, _) => quote!(Self::query(self, ::process_hub::client::Query::new(#route), &__body)),
            (_, true) => quote!(Self::call_once(self, #key, ::process_hub::client::Call::new(#route), &__body)),
            (_, false) => quote!(Self::call(self, ::process_hub::client::Call::new(#route), &__body)),
        };
        let checked = enums.checked_reply_of(method);
        let body = quote!({
            let __body: #ty = #value;
            async move {
                let __reply: ::core::result::Result<#checked, _> = #send.await;
                __reply
            }
        });

        let (output, body) = calls::future(enums.reply_of(method), &quote!(::process_hub::client::Error), &body);
        TypedMethod { method, takes_key: is_once, receiver: quote!(&self), arguments, output, body }
    };

    let methods = public(kind).flat_map(|it| calls::variants(kind, it).map(move |is_once| typed(it, is_once)));
    let ty = kind.ty();
    Some(calls::extension_trait(kind, "ClientCalls", &quote!(::process_hub::client::Remote<#ty>), methods))
}
