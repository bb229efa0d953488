//! Reads one marked method: its role, its arguments and its reply.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, Expr, ExprLit, FnArg, ImplItemFn, Lit, Pat, PatType, ReceiverKind, ReturnType, Signature, Type,
    parse_quote,
};

use super::options::{Case, MethodOptions};
use super::{Errors, Kind, MacroKind, types};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Start,
    Call,
    Query,
    Alarm,
    /// The result of an activity.
    Result,
    /// The result of an ask.
    Answer,
    FailedAttempt,
    Unreadable,
}

impl Role {
    const MARKERS: [(&str, Self); 4] =
        [("call", Self::Call), ("query", Self::Query), ("alarm", Self::Alarm), ("result", Self::Result)];

    pub(crate) fn is_result(self) -> bool {
        matches!(self, Self::Result | Self::Answer | Self::FailedAttempt | Self::Unreadable)
    }

    /// The fewest and the most arguments, with their description.
    fn arity(self) -> Option<(usize, usize, &'static str)> {
        match self {
            Self::Start | Self::Call | Self::Query => None,
            Self::Alarm => Some((0, 1, "no argument, or `name: &str` for all other alarms")),
            Self::Result => Some((2, 2, "the activity `A`, and then `Result<A::Output, Failure>`")),
            Self::Answer => Some((2, 2, "the message that was asked, and then a `Result` of its reply or a `Failure`")),
            Self::FailedAttempt => Some((2, 2, "the activity, and then a `FailedAttempt`")),
            Self::Unreadable => Some((3, 3, "`name: String, key: Option<String>, failure: Failure`")),
        }
    }
}

/// How arguments are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArgumentForm {
    /// Nothing for no argument, the value for one, and a list for more.
    Tuple,
    Fields,
}

pub(crate) struct Argument {
    pub(crate) name: Ident,
    pub(crate) ty: TokenStream,
    /// The name of a checked alias of the type.
    pub(crate) checked_alias: Ident,
    /// The parameter's `#[serde(…)]`.
    pub(crate) attributes: Vec<Attribute>,
}

pub(crate) struct Method {
    pub(crate) role: Role,
    pub(crate) options: MethodOptions,
    pub(crate) ident: Ident,
    pub(crate) variant: Ident,
    /// The written name of the message, or the name of the alarm.
    pub(crate) name: String,
    pub(crate) aliases: Vec<String>,
    pub(crate) is_untagged: bool,
    /// The method's `#[cfg(…)]`.
    pub(crate) cfg_attributes: Vec<Attribute>,
    /// The attributes that concern callers: `deprecated`, `must_use`, and `doc(hidden)`.
    pub(crate) caller_attributes: Vec<Attribute>,
    /// The method's `#[allow(…)]`.
    pub(crate) allow_attributes: Vec<Attribute>,
    pub(crate) description: String,
    pub(crate) is_async: bool,
    /// Whether the method takes `&self`.
    pub(crate) only_reads: bool,
    pub(crate) arguments: Vec<Argument>,
    /// Whether the last parameter is the context, or the rows of a query.
    pub(crate) takes_context: bool,
    pub(crate) takes_responder: bool,
    pub(crate) reply: TokenStream,
    /// The name of a checked alias of the reply's type. The names of the other aliases begin with this one.
    pub(crate) checked_alias: Ident,
    /// The `T` of a reply `Streamed<T>`.
    pub(crate) streamed: Option<TokenStream>,
    /// The place of the return type, or else of the name.
    pub(crate) output_span: Span,
    /// The error of a wrong signature. All types of the method are then the alias `checked_alias`, which holds this
    /// error.
    pub(crate) signature_error: Option<TokenStream>,
}

/// Removes the attributes that the compiler does not know. Returns the markers, and each parameter's `#[serde(…)]`.
pub(super) fn take_markers(function: &mut ImplItemFn) -> (Vec<(Role, Attribute)>, Vec<Vec<Attribute>>) {
    let role = |it: &Attribute| {
        Role::MARKERS
            .iter()
            .find(|(name, _)| it.path().is_ident(name))
            .map(|(_, role)| *role)
    };

    let markers = function
        .attrs
        .extract_if(.., |it| role(it).is_some())
        .filter_map(|it| Some((role(&it)?, it)));
    let forms = function.sig.inputs.iter_mut().filter_map(|input| match input {
        FnArg::Typed(parameter) => Some(parameter.attrs.extract_if(.., |it| it.path().is_ident("serde")).collect()),
        FnArg::Receiver(_) => None,
    });
    (markers.collect(), forms.collect())
}

impl Method {
    /// `None` for a method without a role.
    pub(super) fn read(kind: &Kind, function: &mut ImplItemFn, errors: &mut Errors) -> Option<Self> {
        for cast in function.attrs.iter_mut().filter(|it| it.path().is_ident("cast")) {
            let text = "the sender chooses whether it waits for the reply: mark the method `#[call]`";
            errors.add(&*cast, text);
            *cast = parse_quote!(#[call]);
        }

        let (markers, attributes) = take_markers(function);
        let (role, options) = match markers.as_slice() {
            [] if kind.macro_kind == MacroKind::Child && function.sig.ident == "start" => {
                (Role::Start, MethodOptions::default())
            }
            [] => return None,
            [(role, marker), ..] if kind.macro_kind == MacroKind::Child && *role != Role::Call => {
                errors.add(marker, "an ordinary child has only `#[call]`: write that, or use `process_hub::durable`");
                (Role::Call, MethodOptions::default())
            }
            [(role, marker), others @ ..] => {
                if let Some((_, second)) = others.first() {
                    errors.add(second, "a method has one marker: remove this one, or write a second method");
                }
                let options = MethodOptions::read(kind.macro_kind, *role, marker, errors);
                (options.role.unwrap_or(*role), options)
            }
        };

        for cfg in parameters(&function.sig)
            .flat_map(|it| &it.attrs)
            .filter(|it| it.path().is_ident("cfg"))
        {
            let text = "a message has the same arguments in each build: put this `cfg` on the method";
            let condition = cfg.parse_args::<TokenStream>().ok();
            let error = Error::new_spanned(cfg, text).to_compile_error();
            let outer = function.attrs.iter().filter(|it| it.path().is_ident("cfg"));
            errors.0.push(quote!(#(#outer)* #[cfg(not(#condition))] #error));
        }

        let mut method = Self::new(kind, role, options, function);
        if let Err(error) = method.read_signature(kind, &function.sig, attributes) {
            method.use_error_types(&mut function.sig, &error);
        }

        let (reference, mut hiding) = kind.macro_kind.reference();
        if matches!(role, Role::Call | Role::Query) && hiding.any(|name| method.ident == name) {
            let ident = &method.ident;
            let text = format!("callers would get `{reference}::{ident}` in place of this method: rename the method");
            errors.add(ident, text);
        }

        Some(method)
    }

    fn new(kind: &Kind, role: Role, mut options: MethodOptions, function: &ImplItemFn) -> Self {
        let ident = function.sig.ident.clone();
        let plain = function.sig.ident.unraw().to_string();
        let checked = format_ident!("__{}_{plain}", kind.item_name(""));
        let case = if role == Role::Alarm { Case::Snake } else { kind.options.case };
        let attributes = |name| function.attrs.iter().filter(move |it| it.path().is_ident(name));
        let lines = attributes("doc").filter_map(|it| match &it.meta.require_name_value().ok()?.value {
            Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value().trim().to_owned()),
            _ => None,
        });
        let hidden = attributes("doc").filter(|it| it.parse_args::<Ident>().is_ok_and(|word| word == "hidden"));
        let output = match &function.sig.output {
            ReturnType::Type(_, ty) => ty.span(),
            ReturnType::Default => ident.span(),
        };
        let receiver = function.sig.receiver().map(|receiver| &receiver.kind);
        Self {
            role,
            variant: renamed(&ident, &Case::Pascal.apply(&plain)),
            name: options.name.take().unwrap_or_else(|| case.apply(&plain)),
            aliases: std::mem::take(&mut options.aliases),
            is_untagged: options.is_untagged,
            options,
            ident,
            cfg_attributes: attributes("cfg").cloned().collect(),
            caller_attributes: attributes("deprecated")
                .chain(attributes("must_use"))
                .chain(hidden)
                .cloned()
                .collect(),
            allow_attributes: attributes("allow").cloned().collect(),
            description: lines.collect::<Vec<_>>().join("\n"),
            is_async: function.sig.asyncness.is_some(),
            only_reads: matches!(receiver, Some(ReceiverKind::Reference(_, _, None))),
            arguments: Vec::new(),
            takes_context: false,
            takes_responder: false,
            reply: quote_spanned!(output=> ()),
            checked_alias: checked,
            streamed: None,
            output_span: output,
            signature_error: None,
        }
    }

    fn read_signature(&mut self, kind: &Kind, signature: &Signature, forms: Vec<Vec<Attribute>>) -> syn::Result<()> {
        self.check_receiver(signature)?;
        if !signature.generics.params.is_empty() {
            return Err(Error::new_spanned(&signature.generics, "a message has concrete types: remove the generics"));
        }

        if let ReturnType::Type(_, reply) = &signature.output {
            if matches!(self.role, Role::Call | Role::Query) && types::is_borrowed_or_abstract(quote!(#reply)) {
                let text = if kind.macro_kind == MacroKind::Child && types::is_stream(reply) {
                    "a stream cannot be sent as it is: return `Streamed<T>`, from `ctx.stream(items)`"
                } else {
                    "a reply is sent to its caller: return an owned, concrete type, such as `String`"
                };
                return Err(Error::new_spanned(reply, text));
            }
            self.reply = kind.resolve_self(reply);
            self.streamed = types::type_argument(reply, "Streamed").map(|item| kind.resolve_self(item));
        }

        let mut parameters = Vec::from_iter(parameters(signature).zip(forms));
        if let Some((last, _)) = parameters.pop_if(|(last, _)| context_name(last).is_some()) {
            self.check_context(kind.macro_kind, last)?;
            self.takes_context = true;
        }

        if let Some(reply) = parameters
            .last()
            .and_then(|(last, _)| types::type_argument(&last.ty, "Responder"))
        {
            self.read_responder(kind, signature, reply)?;
            parameters.pop();
        }

        if let Some((fewest, most, wanted)) = self.role.arity()
            && !(fewest..=most).contains(&parameters.len())
        {
            return Err(Error::new_spanned(&self.ident, format!("after `self`, this method must take {wanted}")));
        }
        if self.options.takes_principal && parameters.is_empty() {
            return Err(Error::new_spanned(&self.ident, "add the first argument `principal: String`"));
        }

        let form = self.form_of(parameters.len());
        for (parameter, attributes) in parameters {
            self.check_argument(parameter, &attributes, form)?;
            let name = self.argument_name(parameter);
            let ty = kind.resolve_self(&parameter.ty);
            let checked = format_ident!("{}__{}", self.checked_alias, self.arguments.len());
            self.arguments.push(Argument { name, ty, checked_alias: checked, attributes });
        }

        Ok(())
    }

    fn check_receiver(&self, signature: &Signature) -> syn::Result<()> {
        let receiver = signature.receiver();
        let text = match (self.role, receiver.map(|receiver| &receiver.kind)) {
            (Role::Start, None) | (Role::Query, Some(ReceiverKind::Reference(_, _, None))) => return Ok(()),
            (Role::Start, _) => {
                "`start` creates the child, and takes no `self`: rename the method, or mark it `#[call]`"
            }
            (Role::Query, _) => "a query only reads the state: take `&self`, or mark the method `#[call]`",
            (_, Some(ReceiverKind::Reference(..))) => return Ok(()),
            _ => "this method runs on the child's state: take `&mut self`",
        };

        Err(Error::new_spanned(
            receiver.map_or_else(|| self.ident.to_token_stream(), ToTokens::to_token_stream),
            text,
        ))
    }

    fn check_context(&self, sort: MacroKind, parameter: &PatType) -> syn::Result<()> {
        let (wanted, text) = match (sort, self.role) {
            (MacroKind::Child, _) => (("Context", true), "the context of an ordinary child is `&mut Context<Self>`"),
            (_, Role::Query) => (("Rows", false), "a query has no turn: take `&Rows`, or mark the method `#[call]`"),
            _ => (("Turn", true), "the context of a durable child is `&mut Turn<Self>`"),
        };

        if context_name(parameter) == Some(wanted) {
            Ok(())
        } else {
            Err(Error::new_spanned(&parameter.ty, text))
        }
    }

    fn read_responder(&mut self, kind: &Kind, signature: &Signature, reply: &Type) -> syn::Result<()> {
        let text = match (kind.macro_kind, self.role, &kind.options.reply, &signature.output) {
            (MacroKind::Child, Role::Call, None, ReturnType::Default) => {
                self.takes_responder = true;
                self.reply = kind.resolve_self(reply);
                self.streamed = types::type_argument(reply, "Streamed").map(|item| kind.resolve_self(item));
                return Ok(());
            }
            (MacroKind::Child, Role::Call, None, _) => {
                "the responder sends this method's reply: remove the return type"
            }
            (MacroKind::Child, Role::Call, ..) => {
                "a kind with the option `reply` gets its responder from `ctx.reply_later()`"
            }
            _ => "only a call to an ordinary child can reply later: remove the responder",
        };

        Err(Error::new_spanned(&self.ident, text))
    }

    fn check_argument(&self, parameter: &PatType, attributes: &[Attribute], form: ArgumentForm) -> syn::Result<()> {
        let ty = &parameter.ty;
        if context_name(parameter).is_some() {
            Err(Error::new_spanned(ty, "move this parameter to the end"))
        } else if self.role != Role::Alarm && types::is_borrowed_or_abstract(quote!(#ty)) {
            Err(Error::new_spanned(
                ty,
                "an argument is sent to the child: take an owned, concrete type, such as `String`",
            ))
        } else if form == ArgumentForm::Fields && !matches!(*parameter.pat, Pat::Ident(_)) {
            Err(Error::new_spanned(&parameter.pat, "the message has a field for this argument: give it a name"))
        } else if let (ArgumentForm::Tuple, Some(attribute)) = (form, attributes.first()) {
            let remedy = match self.role {
                Role::Call | Role::Query => "add the option `fields`",
                _ => "take a struct, and put this attribute on its field",
            };
            Err(Error::new_spanned(attribute, format!("this argument is written without its name: {remedy}")))
        } else {
            Ok(())
        }
    }

    /// A leading `_` only silences a warning, so it is no part of the written name.
    fn argument_name(&self, parameter: &PatType) -> Ident {
        match &*parameter.pat {
            Pat::Ident(name) => renamed(&name.ident, name.ident.to_string().trim_start_matches('_')),
            pattern => format_ident!("argument_{}", self.arguments.len(), span = pattern.span()),
        }
    }

    /// Gives the method types that fit every use, so that its callers add no errors to the mistake.
    fn use_error_types(&mut self, signature: &mut Signature, error: &Error) {
        let checked = self.checked_alias.clone();
        self.arguments.clear();
        for input in &mut signature.inputs {
            match input {
                FnArg::Typed(parameter) if context_name(parameter).is_some() => *parameter.ty = parse_quote!(#checked),
                FnArg::Typed(parameter) => {
                    let name = self.argument_name(parameter);
                    let ty = quote!(#checked);
                    let checked = checked.clone();
                    self.arguments
                        .push(Argument { name, ty, checked_alias: checked, attributes: Vec::new() });
                }
                FnArg::Receiver(_) => {}
            }
        }

        self.reply = quote!(#checked);
        self.streamed = None;
        self.signature_error = Some(error.to_compile_error());
    }

    /// The form in which this method writes so many arguments.
    pub(crate) fn form_of(&self, arguments: usize) -> ArgumentForm {
        let has_fields = matches!(self.role, Role::Call | Role::Query) && arguments > 1;
        self.options
            .form
            .unwrap_or(if has_fields { ArgumentForm::Fields } else { ArgumentForm::Tuple })
    }
}

fn parameters(signature: &Signature) -> impl Iterator<Item = &PatType> {
    signature
        .inputs
        .iter()
        .filter_map(|input| if let FnArg::Typed(parameter) = input { Some(parameter) } else { None })
}

/// For a reference to one of the contexts: the name of that context, and whether the reference is mutable.
pub(super) fn context_name(parameter: &PatType) -> Option<(&'static str, bool)> {
    let Type::Reference(reference) = types::ungrouped(&parameter.ty) else { return None };
    let written = &types::last_segment(&reference.elem)?.ident;
    Some((
        ["Turn", "Context", "Rows"].into_iter().find(|name| written == name)?,
        reference.mutability.is_some(),
    ))
}

/// The new name at the place of the old one, unless the new one is no identifier.
fn renamed(old: &Ident, new: &str) -> Ident {
    let Ok(mut new) = syn::parse_str::<Ident>(new) else { return old.clone() };
    new.set_span(old.span());
    new
}
