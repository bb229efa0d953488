//! The optional callbacks of an ordinary child.

use proc_macro2::Ident;
use quote::ToTokens;
use syn::{FnArg, ImplItem, ImplItemFn, ReturnType, Signature, Type, Visibility, parse_quote, parse_quote_spanned};

use super::method::context_name;
use super::{Errors, Handover, Kind, MacroKind, name_of, types};

/// The callbacks that return a future, each with the number of its parameters before the context.
const CALLBACKS: [(&str, usize); 9] = [
    ("begin_serving", 2),
    ("role_changed", 2),
    ("prepare_handover", 1),
    ("accept_handover", 2),
    ("merge", 2),
    ("stop", 2),
    ("watch_ended", 3),
    ("subscriber_arrived", 3),
    ("subscriber_departed", 3),
];
/// The callbacks that count only with a parameter of this type. Existing kinds may have methods of these names.
const TELLING_TYPES: [(&str, &str); 2] = [("begin_serving", "ServeCause"), ("watch_ended", "EndReason")];
const HANDOVER_CALLBACKS: [&str; 2] = ["prepare_handover", "accept_handover"];

impl Kind {
    /// Gives each callback the signature that the trait has.
    pub(super) fn complete_callbacks(&mut self, errors: &mut Errors) {
        self.check_handover(errors);
        for item in self.overrides.iter_mut().chain(&mut self.presence) {
            if let ImplItem::Fn(function) = item {
                complete_signature(&mut function.sig);
            }
        }
    }

    /// Refuses a callback that contradicts the option `handover`.
    fn check_handover(&mut self, errors: &mut Errors) {
        let (callbacks, text): (&[&str], _) = match self.options.handover {
            None => return,
            // A kind that hands nothing over may still take the state of an earlier release.
            Some(Handover::Nothing) => (&["prepare_handover"], "`handover = false` contradicts this method"),
            Some(_) => (&HANDOVER_CALLBACKS, "the option `handover` writes this method"),
        };

        if let Some(own) = callbacks.iter().find_map(|name| self.overridden(name)) {
            errors.add(own, format!("{text}: remove the method or the option"));
            self.options.handover = Some(Handover::Nothing);
        }
    }

    /// The methods that compile, but probably do not work as their author expects, each with a warning.
    pub(crate) fn suspect_callbacks(&self) -> Vec<(&ImplItemFn, String)> {
        let items = self
            .overrides
            .iter()
            .chain(&self.block.items)
            .filter(|_| self.macro_kind == MacroKind::Child);
        let functions = items.filter_map(|item| if let ImplItem::Fn(function) = item { Some(function) } else { None });
        functions
            .filter_map(|it| Some((it, self.unpaired_handover(&it.sig.ident).or_else(|| self.misspelling(it))?)))
            .collect()
    }

    fn unpaired_handover(&self, name: &Ident) -> Option<String> {
        let text = match HANDOVER_CALLBACKS.map(|name| self.overridden(name)) {
            [Some(own), None] if own == name => "without `accept_handover`, the successor refuses this state",
            [None, Some(own)] if own == name => "without `prepare_handover`, this release hands no state over",
            _ => return None,
        };
        Some(format!("{text}: add that method, or replace both by the option `handover`"))
    }

    /// Finds a private method that the block never calls, and whose name differs from a callback's only at the end.
    /// Beside a `type Subscriber`, that is any `subscriber_…` in place of a missing callback.
    fn misspelling(&self, function: &ImplItemFn) -> Option<String> {
        let name = function.sig.ident.to_string();
        let is_like = |callback: &&str| callback.contains('_') && name.starts_with(&callback[..callback.len() - 3]);
        let mut callbacks = CALLBACKS.into_iter().map(|(callback, _)| callback);
        let is_missing =
            |callback: &&str| !self.presence.iter().any(|item| name_of(item).is_some_and(|it| it == callback));
        let is_of_presence = |callback: &&str| {
            !self.presence.is_empty() && [&name[..], callback].iter().all(|it| it.starts_with("subscriber_"))
        };
        let meant = callbacks.clone().find(is_like);
        let meant = meant.or_else(|| callbacks.find(|callback| is_of_presence(callback) && is_missing(callback)))?;
        let items = self.block.items.iter().chain(&self.overrides).chain(&self.presence);
        let mentions: usize = items
            .map(|item| item.to_token_stream().to_string().matches(&name).count())
            .sum();
        let is_marked = self.methods.iter().any(|method| method.ident == name);
        let is_used = mentions > 1 || is_marked || !matches!(function.vis, Visibility::Inherited);
        let advice = match meant {
            _ if name != meant => format!("name it `{meant}`"),
            "watch_ended" => "take a `ChildId` and an `EndReason`".to_owned(),
            "begin_serving" => "add a `ServeCause`".to_owned(),
            _ => "add a `type Subscriber`".to_owned(),
        };
        (!is_used && self.overridden(meant).is_none()).then(|| format!("the hub never calls `{name}`: {advice}"))
    }
}

/// Whether the item has the name of a callback in [`TELLING_TYPES`], but lacks that parameter.
pub(super) fn only_shares_name(item: &ImplItem) -> bool {
    let ImplItem::Fn(ImplItemFn { sig, .. }) = item else { return false };
    TELLING_TYPES
        .iter()
        .any(|(name, ty)| sig.ident == name && !sig.inputs.to_token_stream().to_string().contains(ty))
}

fn complete_signature(signature: &mut Signature) {
    let Some((_, parameters)) = CALLBACKS.into_iter().find(|(name, _)| signature.ident == name) else { return };

    // Any other return type may be a future.
    let is_plain = match &signature.output {
        ReturnType::Default => true,
        ReturnType::Type(_, ty) => {
            matches!(**ty, Type::Tuple(_)) || types::last_segment(ty).is_some_and(|it| it.ident == "Result")
        }
    };

    if is_plain && signature.asyncness.is_none() {
        signature.asyncness = Some(parse_quote_spanned!(signature.ident.span()=> async));
    }

    let has_context = matches!(signature.inputs.last(), Some(FnArg::Typed(last)) if context_name(last).is_some());
    if !has_context && signature.inputs.len() == parameters {
        signature.inputs.push(parse_quote!(_: &mut ::process_hub::Context<Self>));
    }
}
