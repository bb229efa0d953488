//! Reads the user's `impl` block into a [`Kind`], and finds the mistakes that need no knowledge of types.

mod attributes;
mod callbacks;
mod clashes;
mod method;
mod options;
mod types;

use std::fmt::Display;

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::{Attribute, Error, ImplItem, Item, ItemImpl};

pub(crate) use self::attributes::SerdeOptions;
pub(crate) use self::method::{Argument, ArgumentForm, Method, Role};
pub(crate) use self::options::Handover;
use self::options::KindOptions;

/// Which of the two macros runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MacroKind {
    Child,
    Durable,
}

impl MacroKind {
    /// The optional items of the kind's trait. The block overrides one with an item of the same name.
    pub(crate) fn overridable(self) -> impl Iterator<Item = &'static str> {
        let names = match self {
            Self::Child => {
                "ENCODING RESTART REPLY_GRACE migrate_args needs role_changed defer_move prepare_handover \
                 accept_handover merge stop begin_serving watch_ended RETIRED_FIELDS"
            }
            Self::Durable => {
                "VERSION READS IDLE KEEP_KEYS TURN_TIMEOUT ROWS INDEX_VERSION INDEX_NAMES AUTO_REINDEX KEEP_EVENTS \
                 MESSAGE_ATTEMPTS HANDLES_REJECTIONS ASK_TIMEOUT rolls_back index alarm undelivered migrate_state needs \
                 RETIRED_FIELDS"
            }
        };

        names.split(' ')
    }

    /// The kind's reference, and the names of its own methods, which would hide a typed method.
    pub(crate) fn reference(self) -> (&'static str, impl Iterator<Item = &'static str>) {
        let (reference, names) = match self {
            Self::Child => (
                "ChildRef",
                "id pid with_timeout with_pid call cast cast_or_drop ask tell subscribe subscribe_as stream clone",
            ),
            Self::Durable => (
                "DurableRef",
                "id with_timeout for_request on_behalf_of existing call call_once query query_cached \
                 delete subscribe subscribe_after wait_for ask ask_once read clone",
            ),
        };

        (reference, names.split(' '))
    }
}

/// The compile errors of one expansion.
#[derive(Default)]
pub(crate) struct Errors(Vec<TokenStream>);

impl Errors {
    fn record(&mut self, error: Error) {
        self.0.push(error.into_compile_error());
    }

    fn add(&mut self, place: impl ToTokens, text: impl Display) {
        self.record(Error::new_spanned(place, text));
    }
}

impl ToTokens for Errors {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        tokens.extend(self.0.iter().cloned());
    }
}

/// A kind of child, as its `impl` block describes it.
pub(crate) struct Kind {
    pub(crate) macro_kind: MacroKind,
    pub(crate) options: KindOptions,
    /// The last word of the type, with which the generated names begin.
    ident: Ident,
    /// The user's block, without the markers and the overrides.
    pub(crate) block: ItemImpl,
    pub(crate) methods: Vec<Method>,
    pub(crate) overrides: Vec<ImplItem>,
    /// The item `type Event`, or several under `cfg`.
    pub(crate) events: Vec<ImplItem>,
    /// The items of `Presence`, if the block has a `type Subscriber`.
    pub(crate) presence: Vec<ImplItem>,
}

impl Kind {
    /// Fails with the code to keep if the item is no block of a concrete type.
    pub(crate) fn read(
        sort: MacroKind,
        options: TokenStream,
        item: TokenStream,
        errors: &mut Errors,
    ) -> Result<Self, TokenStream> {
        let mut block = match syn::parse2(item.clone()) {
            Ok(Item::Impl(block)) => block,
            Ok(_) => {
                errors.record(Error::new(Span::call_site(), "put this attribute on the type's `impl` block"));
                return Err(item);
            }
            Err(error) => return Err(error.into_compile_error()),
        };

        let ident = match concrete_type(&block) {
            Ok(ident) => ident,
            Err(error) => {
                errors.record(error);
                for item in &mut block.items {
                    if let ImplItem::Fn(function) = item {
                        method::take_markers(function);
                    }
                }
                return Err(block.into_token_stream());
            }
        };

        let options = KindOptions::read(sort, options, errors);
        let items = std::mem::take(&mut block.items);
        let mut kind = Self {
            macro_kind: sort,
            options,
            ident,
            block,
            methods: Vec::new(),
            overrides: Vec::new(),
            events: Vec::new(),
            presence: Vec::new(),
        };

        kind.options.reply = kind.options.reply.as_ref().map(|reply| kind.resolve_self(reply));
        for item in items {
            kind.add_item(item, errors);
        }

        kind.take_presence();
        kind.check_clashes(errors);
        kind.check_overrides(errors);
        kind.complete_callbacks(errors);
        Ok(kind)
    }

    fn add_item(&mut self, mut item: ImplItem, errors: &mut Errors) {
        let method = if let ImplItem::Fn(function) = &mut item {
            Method::read(self, function, errors)
        } else {
            None
        };

        match (method, name_of(&item)) {
            (Some(method), _) => self.methods.push(method),
            (None, Some(name)) if name == "Event" => return self.events.push(item),
            (None, _) if callbacks::only_shares_name(&item) => {}
            (None, Some(name)) if self.macro_kind.overridable().any(|it| name == it) => {
                return self.overrides.push(item);
            }
            (None, _) => {}
        }
        self.block.items.push(item);
    }

    /// Without a `type Subscriber`, methods with the names of its callbacks are the user's own.
    fn take_presence(&mut self) {
        let is_named =
            |item: &ImplItem, names: &[&str]| name_of(item).is_some_and(|it| names.iter().any(|name| it == name));
        let has_type = self
            .block
            .items
            .iter()
            .any(|item| matches!(item, ImplItem::Type(ty) if ty.ident == "Subscriber"));
        if has_type && self.macro_kind == MacroKind::Child {
            let names = ["Subscriber", "subscriber_arrived", "subscriber_departed"];
            self.presence = self.block.items.extract_if(.., |item| is_named(item, &names)).collect();
        }
    }

    /// Two methods under `cfg` clash only in a build that has both.
    fn check_clashes(&self, errors: &mut Errors) {
        for (place, second) in self.methods.iter().enumerate() {
            for first in &self.methods[..place] {
                if let Some(text) = clashes::between(first, second) {
                    let conditions = first.cfg_attributes.iter().chain(&second.cfg_attributes);
                    let error = Error::new_spanned(&second.ident, text).to_compile_error();
                    errors.0.push(quote!(#(#conditions)* #error));
                }
            }
        }
    }

    fn check_overrides(&self, errors: &mut Errors) {
        if let (Some(alarm), Some(_)) = (self.overridden("alarm"), self.with_role(Role::Alarm).next()) {
            errors.add(alarm, "the block has methods marked `#[alarm]`: mark this method too, for all other alarms");
        }

        let overrides = self
            .overrides
            .iter()
            .filter(|item| name_of(item).is_some_and(|name| name == "rolls_back"));
        if let Some(condition) = overrides.flat_map(cfg_attributes_of).next() {
            errors.add(condition, "a build without `rolls_back` would undo no turn: move this `cfg` into the method");
        }
    }

    /// A type from the block, for use outside the block.
    pub(crate) fn resolve_self(&self, written: impl ToTokens) -> TokenStream {
        types::replace_self(written.into_token_stream(), &self.ty())
    }

    pub(crate) fn ty(&self) -> TokenStream {
        let ty = &self.block.self_ty;
        quote!(#ty)
    }

    /// The name of a generated item, such as `OrderReply`.
    pub(crate) fn item_name(&self, suffix: &str) -> Ident {
        format_ident!("{}{suffix}", self.ident, span = Span::call_site())
    }

    pub(crate) fn with_role(&self, role: Role) -> impl Iterator<Item = &Method> {
        self.methods.iter().filter(move |method| method.role == role)
    }

    pub(crate) fn overridden(&self, name: &str) -> Option<&Ident> {
        self.overrides.iter().filter_map(name_of).find(|ident| *ident == name)
    }
}

fn concrete_type(block: &ItemImpl) -> syn::Result<Ident> {
    if let Some((name, _)) = &block.trait_ {
        return Err(Error::new_spanned(name, "the macro implements the trait: write a plain `impl` block"));
    }
    if !block.generics.params.is_empty() {
        return Err(Error::new_spanned(&block.generics, "a kind is one concrete type: remove these parameters"));
    }

    let unnamed = || Error::new_spanned(&block.self_ty, "a kind must be a struct or an enum");
    Ok(types::last_segment(&block.self_ty).ok_or_else(unnamed)?.ident.unraw())
}

fn name_of(item: &ImplItem) -> Option<&Ident> {
    match item {
        ImplItem::Const(constant) => Some(&constant.ident),
        ImplItem::Fn(function) => Some(&function.sig.ident),
        ImplItem::Type(ty) => Some(&ty.ident),
        _ => None,
    }
}

/// The item's `#[cfg(…)]`.
pub(crate) fn cfg_attributes_of(item: &ImplItem) -> impl Iterator<Item = &Attribute> {
    let attributes: &[Attribute] = match item {
        ImplItem::Fn(function) => &function.attrs,
        ImplItem::Type(ty) => &ty.attrs,
        _ => &[],
    };
    attributes.iter().filter(|it| it.path().is_ident("cfg"))
}
