//! The little that a macro can learn about a type from its spelling.

use proc_macro2::{Group, TokenStream, TokenTree};
use syn::{GenericArgument, PathArguments, PathSegment, Type, TypeParamBound};

/// Removes the invisible brackets around a type that has passed through `macro_rules!`.
pub(super) fn ungrouped(ty: &Type) -> &Type {
    if let Type::Group(group) = ty { ungrouped(&group.elem) } else { ty }
}

pub(super) fn last_segment(ty: &Type) -> Option<&PathSegment> {
    if let Type::Path(path) = ungrouped(ty) {
        path.path.segments.last()
    } else {
        None
    }
}

/// The `T` of `Name<T>`.
pub(super) fn type_argument<'a>(ty: &'a Type, name: &str) -> Option<&'a Type> {
    let segment = last_segment(ty).filter(|segment| segment.ident == name)?;
    let PathArguments::AngleBracketed(list) = &segment.arguments else { return None };
    if let GenericArgument::Type(content) = list.args.first()? {
        Some(content)
    } else {
        None
    }
}

/// The last word of `T` or of `Option<T>`, which is written like `T`.
pub(super) fn name_without_option(ty: &TokenStream) -> Option<String> {
    let ty: Type = syn::parse2(ty.clone()).ok()?;
    Some(last_segment(type_argument(&ty, "Option").unwrap_or(&ty))?.ident.to_string())
}

pub(super) fn replace_self(tokens: TokenStream, kind: &TokenStream) -> TokenStream {
    let replace = |token| match token {
        TokenTree::Ident(word) if word == "Self" => {
            let moved = |mut token: TokenTree| {
                token.set_span(token.span().located_at(word.span()));
                token
            };
            kind.clone().into_iter().map(moved).collect()
        }
        TokenTree::Group(old) => {
            let mut new = Group::new(old.delimiter(), replace_self(old.stream(), kind));
            new.set_span(old.span());
            TokenTree::Group(new).into()
        }
        token => TokenStream::from(token),
    };

    tokens.into_iter().map(replace).collect()
}

/// Whether a type is `impl Stream`.
pub(super) fn is_stream(ty: &Type) -> bool {
    let Type::ImplTrait(abstracted) = ungrouped(ty) else { return false };
    abstracted.bounds.iter().any(|bound| {
        matches!(bound, TypeParamBound::Trait(it) if it.path.segments.last().is_some_and(|last| last.ident == "Stream"))
    })
}

/// Whether a type has a reference, a lifetime other than `'static`, or `impl`.
pub(super) fn is_borrowed_or_abstract(tokens: TokenStream) -> bool {
    let mut is_lifetime = false;
    tokens.into_iter().any(|token| {
        let follows_quote =
            std::mem::replace(&mut is_lifetime, matches!(&token, TokenTree::Punct(it) if it.as_char() == '\''));
        match token {
            TokenTree::Punct(punct) => punct.as_char() == '&',
            TokenTree::Ident(word) => word == "impl" || follows_quote && word != "static",
            TokenTree::Group(group) => is_borrowed_or_abstract(group.stream()),
            TokenTree::Literal(_) => false,
        }
    })
}
