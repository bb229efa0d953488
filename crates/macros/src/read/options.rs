//! The options in the brackets of the macro and of the markers.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote};
use syn::meta::ParseNestedMeta;
use syn::parse::{Parse, Parser};
use syn::{Attribute, Error, Expr, ExprLit, Lit, LitBool, LitStr, Member, Meta, Token, Type};

use super::{ArgumentForm, Errors, MacroKind, Role};

/// The values of `rename_all`.
#[derive(Clone, Copy, Default)]
pub(crate) enum Case {
    #[default]
    Snake,
    Pascal,
    Camel,
    Kebab,
}

impl Case {
    pub(super) fn apply(self, method: &str) -> String {
        let capitalised = |word: &str| {
            let mut letters = word.chars();
            letters
                .next()
                .into_iter()
                .flat_map(char::to_uppercase)
                .chain(letters)
                .collect::<String>()
        };

        let mut words = method.split('_');
        match self {
            Self::Snake => method.to_owned(),
            Self::Pascal => words.map(capitalised).collect(),
            Self::Camel => words
                .next()
                .map(str::to_owned)
                .into_iter()
                .chain(words.map(capitalised))
                .collect(),
            Self::Kebab => method.replace('_', "-"),
        }
    }
}

/// The part of a child that the option `handover` moves.
pub(crate) enum Handover {
    /// The successor keeps its own values of these fields.
    Whole {
        kept: Vec<Member>,
    },
    Only(Member),
    /// `handover = false`.
    Nothing,
}

impl Handover {
    fn read(option: &ParseNestedMeta<'_>) -> syn::Result<Self> {
        if option.input.peek(Token![=]) {
            let moves = option.value()?.parse::<LitBool>()?.value;
            return Ok(if moves { Self::Whole { kept: Vec::new() } } else { Self::Nothing });
        }

        let mut chosen = None;
        if !option.input.is_empty() && !option.input.peek(Token![,]) {
            option.parse_nested_meta(|choice| {
                let list;
                let name = name_among(&choice, &["keep", "only"])?;
                syn::parenthesized!(list in choice.input);

                let fields = Vec::from_iter(list.parse_terminated(Member::parse, Token![,])?);
                let is_repeated = |(at, field): (usize, &Member)| fields[..at].contains(field);
                chosen = Some(match (name, &fields[..]) {
                    _ if chosen.is_some() => return Err(choice.error("write one `keep` or one `only`")),
                    _ if fields.iter().enumerate().any(is_repeated) => return Err(choice.error("name each field once")),
                    ("keep", _) => Self::Whole { kept: fields },
                    (_, [field]) => Self::Only(field.clone()),
                    _ => return Err(choice.error("`only` takes one field: put the fields that move into a struct")),
                });

                Ok(())
            })?;
        }

        Ok(chosen.unwrap_or(Self::Whole { kept: Vec::new() }))
    }
}

#[derive(Default)]
pub(crate) struct KindOptions {
    pub(crate) kind: TokenStream,
    pub(crate) handover: Option<Handover>,
    pub(crate) mailbox: Option<Expr>,
    pub(crate) idle: Option<Expr>,
    pub(super) case: Case,
    /// The reply type of all methods.
    pub(crate) reply: Option<TokenStream>,
    pub(crate) messages: Option<Ident>,
    pub(crate) queries: Option<Ident>,
    pub(crate) replies: Option<Ident>,
    pub(crate) derives: Vec<syn::Path>,
    /// Whether a mistake may have hidden further options.
    pub(crate) has_mistake: bool,
}

impl KindOptions {
    pub(super) fn read(sort: MacroKind, tokens: TokenStream, errors: &mut Errors) -> Self {
        let mut options = Self::default();
        let read = syn::meta::parser(|option| options.set(sort, &option))
            .parse2(tokens)
            .and_then(|()| {
                let missing = || Error::new(Span::call_site(), "the kind needs a name: add `kind = \"…\"`");
                if options.kind.is_empty() { Err(missing()) } else { Ok(()) }
            });

        if let Err(error) = read {
            errors.record(error);
            options.kind = quote!("");
            options.has_mistake = true;
        }

        options
    }

    fn set(&mut self, sort: MacroKind, option: &ParseNestedMeta<'_>) -> syn::Result<()> {
        let known: &[_] = match sort {
            MacroKind::Child => {
                &["kind", "handover", "mailbox", "idle", "rename_all", "reply", "messages", "replies", "derive"]
            }
            MacroKind::Durable => &["kind", "rename_all", "reply", "messages", "queries", "replies", "derive"],
        };

        match name_among(option, known)? {
            "kind" => self.kind = kind_name(sort, &option.value()?.parse()?)?,
            "handover" => self.handover = Some(Handover::read(option)?),
            "mailbox" => self.mailbox = Some(option.value()?.parse()?),
            "idle" => self.idle = Some(option.value()?.parse()?),
            "rename_all" => self.case = case(&option.value()?.parse()?)?,
            "reply" => self.reply = Some(option.value()?.parse::<Type>()?.into_token_stream()),
            "messages" => self.messages = Some(option.value()?.parse()?),
            "queries" => self.queries = Some(option.value()?.parse()?),
            "replies" => self.replies = Some(option.value()?.parse()?),
            _ => option.parse_nested_meta(|derive| {
                self.derives.push(derive.path);
                Ok(())
            })?,
        }

        Ok(())
    }
}

fn kind_name(sort: MacroKind, name: &Expr) -> syn::Result<TokenStream> {
    let Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) = name else { return Ok(quote!(#name)) };
    let text = text.value();
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    match sort {
        MacroKind::Child if !(1..=128).contains(&text.len()) => {
            Err(Error::new_spanned(name, "give the kind a name of 1 to 128 bytes"))
        }
        MacroKind::Durable if !is_plain || !(1..=64).contains(&text.len()) => {
            Err(Error::new_spanned(name, "give the kind a name of 1 to 64 letters, digits, `-`, `_` or `.`"))
        }
        _ => Ok(quote!(#name)),
    }
}

fn case(name: &LitStr) -> syn::Result<Case> {
    match name.value().as_str() {
        "snake_case" => Ok(Case::Snake),
        "PascalCase" => Ok(Case::Pascal),
        "camelCase" => Ok(Case::Camel),
        "kebab-case" => Ok(Case::Kebab),
        _ => Err(Error::new_spanned(name, r#"write "snake_case", "PascalCase", "camelCase" or "kebab-case""#)),
    }
}

fn name_among(option: &ParseNestedMeta<'_>, known: &[&'static str]) -> syn::Result<&'static str> {
    let unknown = || option.error(format!("unknown option: the options here are `{}`", known.join("`, `")));
    known
        .iter()
        .copied()
        .find(|name| option.path.is_ident(name))
        .ok_or_else(unknown)
}

#[derive(Default)]
pub(crate) struct MethodOptions {
    pub(super) name: Option<String>,
    pub(super) aliases: Vec<String>,
    pub(crate) form: Option<ArgumentForm>,
    pub(super) is_untagged: bool,
    /// The sort of a result that is not an activity's.
    pub(super) role: Option<Role>,
    pub(crate) asked_type: Option<TokenStream>,
    pub(crate) is_err_final: bool,
    pub(crate) is_public: bool,
    pub(crate) route: Option<String>,
    pub(crate) needs_existing: bool,
    pub(crate) takes_principal: bool,
}

impl MethodOptions {
    pub(super) fn read(sort: MacroKind, role: Role, marker: &Attribute, errors: &mut Errors) -> Self {
        let known: &[_] = match (sort, role) {
            (MacroKind::Child, _) => &["name", "alias", "fields", "tuple", "untagged"],
            (_, Role::Call) => {
                &["public", "route", "existing", "final_err", "name", "alias", "fields", "tuple", "untagged"]
            }
            (_, Role::Query) => {
                &["public", "route", "existing", "principal", "name", "alias", "fields", "tuple", "untagged"]
            }
            (_, Role::Alarm) => &["name", "alias"],
            _ => &["ask", "failed_attempt", "unreadable", "name", "alias"],
        };

        let mut options = Self::default();
        if !matches!(marker.meta, Meta::Path(_))
            && let Err(error) = marker.parse_nested_meta(|option| options.set(name_among(&option, known)?, &option))
        {
            errors.record(error);
        } else if !options.is_public && (options.route.is_some() || options.needs_existing || options.takes_principal) {
            errors.add(marker, "`route`, `existing` and `principal` describe a route of the gateway: add `public`");
        }

        options
    }

    fn set(&mut self, name: &str, option: &ParseNestedMeta<'_>) -> syn::Result<()> {
        let text = || Ok::<_, Error>(option.value()?.parse::<LitStr>()?.value());
        match name {
            "name" => self.name = Some(text()?),
            "alias" => self.aliases.push(text()?),
            "fields" => self.form = Some(ArgumentForm::Fields),
            "tuple" => self.form = Some(ArgumentForm::Tuple),
            "untagged" => self.is_untagged = true,
            "public" => self.is_public = true,
            "route" => self.route = Some(text()?),
            "existing" => self.needs_existing = true,
            "principal" => self.takes_principal = true,
            "final_err" => self.is_err_final = true,
            "failed_attempt" => self.role = Some(Role::FailedAttempt),
            "unreadable" => self.role = Some(Role::Unreadable),
            _ => {
                let asked_type = option.value()?.parse::<Type>()?;
                self.role = Some(Role::Answer);
                self.asked_type = Some(asked_type.to_token_stream());
            }
        }

        Ok(())
    }
}
