//! Reads the `#[serde(…)]` of an argument.

use proc_macro2::Ident;
use syn::ext::IdentExt;
use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, ExprLit, Lit, Meta, MetaList, Token};

pub(crate) struct SerdeOptions(Vec<Meta>);

/// Serde itself reports a list that cannot be parsed.
fn items(list: &MetaList) -> Punctuated<Meta, Token![,]> {
    list.parse_args_with(Punctuated::parse_terminated).unwrap_or_default()
}

fn text(option: &Meta) -> Option<String> {
    let mut value = &option.require_name_value().ok()?.value;
    while let Expr::Group(group) = value {
        value = &group.expr;
    }

    if let Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) = value {
        Some(text.value())
    } else {
        None
    }
}

impl SerdeOptions {
    pub(crate) fn of(attributes: &[Attribute]) -> Self {
        Self(
            attributes
                .iter()
                .filter_map(|it| it.meta.require_list().ok())
                .flat_map(items)
                .collect(),
        )
    }

    fn all(&self, name: &str) -> impl Iterator<Item = &Meta> {
        self.0.iter().filter(move |option| option.path().is_ident(name))
    }

    /// The name from `rename = "…"`.
    pub(crate) fn new_name(&self) -> Option<String> {
        self.all("rename").find_map(text)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// The argument's name in one direction: `serialize` or `deserialize`.
    pub(crate) fn name(&self, own: &Ident, direction: &str) -> String {
        let renamed = self.all("rename").find_map(|option| match option {
            Meta::List(list) => items(list).iter().find(|it| it.path().is_ident(direction)).and_then(text),
            _ => text(option),
        });
        renamed.unwrap_or_else(|| own.unraw().to_string())
    }

    /// Names an option under which the method may get another value than its caller has passed.
    pub(crate) fn asymmetric_option(&self, own: &Ident) -> Option<String> {
        let written = self.name(own, "serialize");
        let mut read = self.all("alias").filter_map(text).chain([self.name(own, "deserialize")]);
        let pairs = [("deserialize_with", "serialize_with"), ("serialize_with", "deserialize_with")];
        if let Some(skip) = ["skip", "skip_serializing", "skip_deserializing"]
            .into_iter()
            .find(|it| self.has(it))
        {
            Some(format!(
                "`{skip}` drops the caller's value on its way to the child: remove `{skip}` or the argument"
            ))
        } else if let Some((one, other)) = pairs.into_iter().find(|(one, other)| self.has(one) && !self.has(other)) {
            Some(format!("`{one}` runs again on the way to the child: add a `{other}` that undoes the conversion"))
        } else {
            (!read.any(|name| name == written))
                .then(|| format!("`rename` writes a name that the child does not read: add `alias = {written:?}`"))
        }
    }
}
