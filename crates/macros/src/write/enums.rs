//! The types of a kind's messages, queries and replies.

use proc_macro2::{Ident, TokenStream};
use quote::{ToTokens, quote};

use super::{allow_lints, checks};
use crate::read::{Argument, ArgumentForm, Kind, MacroKind, Method, Role};

/// The messages of a kind, or its queries.
pub(super) struct Requests<'a> {
    name: Ident,
    pub(super) methods: Vec<&'a Method>,
}

impl Requests<'_> {
    /// The only method, if its argument is the whole request. An untagged enum would be slower, and would hide that
    /// type from the check of a release.
    fn bare_method(&self) -> Option<&Method> {
        let [only] = self.methods[..] else { return None };
        (only.is_untagged && only.form_of(only.arguments.len()) == ArgumentForm::Tuple).then_some(only)
    }

    /// Whether an untagged method shares the enum with another method.
    pub(super) fn is_ambiguous(&self) -> bool {
        self.methods.len() > 1 && self.methods.iter().any(|method| method.is_untagged)
    }

    pub(super) fn ty(&self) -> TokenStream {
        let name = &self.name;
        self.bare_method()
            .map_or(quote!(#name), |only| tuple(only.arguments.iter().map(|it| &it.checked_alias)))
    }

    /// A request as a pattern or an expression, with the arguments in variables of their names.
    pub(super) fn value(&self, method: &Method) -> TokenStream {
        let name = &self.name;
        let variant = &method.variant;
        let names = method.arguments.iter().map(|it| &it.name);
        match method.form_of(method.arguments.len()) {
            _ if self.bare_method().is_some() => tuple(names),
            ArgumentForm::Fields => quote!(#name::#variant { #(#names),* }),
            ArgumentForm::Tuple if method.arguments.is_empty() => quote!(#name::#variant),
            ArgumentForm::Tuple => quote!(#name::#variant(#(#names),*)),
        }
    }

    /// A pattern for a request with any arguments.
    pub(super) fn any_value(&self, method: &Method) -> TokenStream {
        let name = &self.name;
        let variant = &method.variant;
        if self.bare_method().is_some() {
            quote!(_)
        } else {
            quote!(#name::#variant { .. })
        }
    }

    /// Serde wants an untagged variant last.
    fn variants(&self) -> Vec<TokenStream> {
        let mut methods = self.methods.clone();
        methods.sort_by_key(|method| method.is_untagged);

        let variant = |method: &Method| {
            let types = method.arguments.iter().map(|it| &it.checked_alias);
            let content = match method.form_of(method.arguments.len()) {
                ArgumentForm::Fields => fields(&method.arguments),
                ArgumentForm::Tuple if method.arguments.is_empty() => quote!(),
                ArgumentForm::Tuple => quote!((#(#types),*)),
            };
            let untagged = method.is_untagged.then(|| quote!(#[serde(untagged)]));
            let head = variant_head(method);
            quote!(#untagged #head #content)
        };

        methods.into_iter().map(variant).collect()
    }
}

pub(super) struct Enums<'a> {
    kind: &'a Kind,
    pub(super) messages: Requests<'a>,
    pub(super) queries: Requests<'a>,
    pub(super) replies: Ident,
}

impl<'a> Enums<'a> {
    pub(super) fn of(kind: &'a Kind) -> Self {
        let name = |chosen: &Option<Ident>, suffix| chosen.clone().unwrap_or_else(|| kind.item_name(suffix));
        let messages = kind
            .methods
            .iter()
            .filter(|it| it.role == Role::Call || it.role.is_result())
            .collect();
        let queries = kind.with_role(Role::Query).collect();
        Self {
            kind,
            messages: Requests { name: name(&kind.options.messages, "Message"), methods: messages },
            queries: Requests { name: name(&kind.options.queries, "Query"), methods: queries },
            replies: name(&kind.options.replies, "Reply"),
        }
    }

    pub(super) fn requests_of(&self, method: &Method) -> &Requests<'a> {
        if method.role == Role::Query { &self.queries } else { &self.messages }
    }

    pub(super) fn reply_type(&self) -> Ident {
        checks::shared_reply(self.kind).unwrap_or_else(|| self.replies.clone())
    }

    /// [`Enums::reply_of`], under its checked alias.
    pub(super) fn checked_reply_of(&self, method: &Method) -> Ident {
        checks::shared_reply(self.kind).unwrap_or_else(|| method.checked_alias.clone())
    }

    /// The type that a caller of this method gets.
    pub(super) fn reply_of<'m>(&'m self, method: &'m Method) -> &'m TokenStream {
        self.kind.options.reply.as_ref().unwrap_or(&method.reply)
    }

    /// A call's or a query's reply as a pattern or an expression.
    pub(super) fn reply(&self, method: &Method, content: &TokenStream) -> TokenStream {
        let replies = &self.replies;
        let variant = &method.variant;
        if self.kind.options.reply.is_some() {
            content.clone()
        } else {
            quote!(#replies::#variant(#content))
        }
    }

    pub(super) fn definitions(&self) -> TokenStream {
        let mut definitions = TokenStream::new();
        if self.messages.bare_method().is_none() {
            definitions.extend(self.definition(&self.messages.name, "messages", &self.messages.variants()));
        }

        if self.queries.bare_method().is_none() && self.kind.macro_kind == MacroKind::Durable {
            definitions.extend(self.definition(&self.queries.name, "queries", &self.queries.variants()));
        }
        if self.kind.options.reply.is_none() {
            definitions.extend(self.definition(&self.replies, "replies", &self.reply_variants()));
        }

        definitions
    }

    /// The placeholder comes first, as in `messages!`, because bincode writes the places of variants.
    fn reply_variants(&self) -> Vec<TokenStream> {
        let placeholder = (self.kind.macro_kind == MacroKind::Child).then(|| {
            quote! {
                /// The placeholder for a reply that a responder sends later. No caller receives it.
                RepliesLater
            }
        });

        let variants = self.messages.methods.iter().chain(&self.queries.methods).map(|method| {
            let head = variant_head(method);
            let reply = &method.checked_alias;
            if method.role.is_result() { head } else { quote!(#head(#reply)) }
        });
        placeholder.into_iter().chain(variants).collect()
    }

    fn definition(&self, name: &Ident, content: &str, variants: &[TokenStream]) -> TokenStream {
        let derives = &self.kind.options.derives;
        let serde = serde();
        let allow = allow_lints(self.kind);
        let documentation = format!("The {content} of the kind `{}`.", self.kind.item_name(""));
        quote! {
            #[doc = #documentation]
            #[derive(#(#derives),*)]
            #serde
            #allow
            #[allow(missing_docs)]
            pub enum #name { #(#variants),* }
        }
    }
}

/// A variant without its content.
fn variant_head(method: &Method) -> TokenStream {
    let Method { cfg_attributes: conditions, name, aliases, variant, .. } = method;
    quote!(#(#conditions)* #[serde(rename = #name #(, alias = #aliases)*)] #variant)
}

pub(super) fn serde() -> TokenStream {
    quote! {
        #[derive(::process_hub::__private::serde::Serialize, ::process_hub::__private::serde::Deserialize)]
        #[serde(crate = "::process_hub::__private::serde")]
    }
}

pub(super) fn fields(arguments: &[Argument]) -> TokenStream {
    let fields = arguments
        .iter()
        .map(|Argument { attributes, name, checked_alias: checked, .. }| quote!(#(#attributes)* #name: #checked));
    quote!({ #(#fields),* })
}

/// One part stands for itself.
pub(super) fn tuple(parts: impl ExactSizeIterator<Item: ToTokens>) -> TokenStream {
    if parts.len() == 1 {
        quote!(#(#parts)*)
    } else {
        quote!((#(#parts),*))
    }
}
