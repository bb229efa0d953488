//! The lists of names that must follow other crates, and the rarer mistakes. `tests/mistakes` has the usual ones.

use std::collections::BTreeSet;
use std::path::Path;

use quote::quote;
use syn::{ImplItem, Item, TraitItem, Visibility};

use crate::read::MacroKind;

fn items(file: &str) -> Vec<Item> {
    let source = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)).unwrap();
    syn::parse_file(&source).unwrap().items
}

#[test]
fn every_optional_item_of_the_traits_can_be_overridden() {
    for (sort, file) in
        [(MacroKind::Child, "crates/typed/src/child/mod.rs"), (MacroKind::Durable, "crates/durable/src/kind.rs")]
    {
        let members = items(file).into_iter().flat_map(|item| match item {
            Item::Trait(it) if it.ident == "Child" || it.ident == "Durable" => it.items,
            _ => vec![],
        });
        let optional = members.filter_map(|member| match member {
            TraitItem::Const(constant) => constant.default.map(|_| constant.ident.to_string()),
            TraitItem::Fn(function) => function.default.map(|_| function.sig.ident.to_string()),
            _ => None,
        });

        let from_markers = ["results", "is_result", "query_rows", "ALARM_NAMES", "HAS_UNTAGGED_METHOD", "only_reads"];
        // Existing kinds may have constants of their own with these names.
        let from_options = ["MAILBOX_CAPACITY", "IDLE_TIMEOUT"];
        let optional =
            optional.filter(|name| !matches!(sort, MacroKind::Child) || !from_options.contains(&name.as_str()));
        // Only the macros write the hidden items, whose names begin with `__`.
        let is_generated = |name: &String| from_markers.contains(&name.as_str()) || name.starts_with("__");
        let optional = BTreeSet::from_iter(optional.filter(|name| !is_generated(name)));
        assert_eq!(optional, sort.overridable().map(str::to_owned).collect(), "{file}");
    }
}

#[test]
fn no_method_of_a_reference_hides_a_typed_method() {
    for (sort, file) in [
        (MacroKind::Child, "crates/typed/src/handle/child_ref.rs"),
        (MacroKind::Durable, "crates/durable/src/handle/child_ref.rs"),
    ] {
        let (reference, reserved) = sort.reference();
        let members = items(file).into_iter().flat_map(|item| match item {
            Item::Impl(syn::ItemImpl { self_ty, items, .. }) if quote!(#self_ty).to_string().starts_with(reference) => {
                items
            }
            _ => Vec::new(),
        });

        let public = members.filter_map(|member| match member {
            ImplItem::Fn(it) if matches!(it.vis, Visibility::Public(_)) && it.sig.receiver().is_some() => {
                Some(it.sig.ident.to_string())
            }
            _ => None,
        });

        let public = BTreeSet::from_iter(public.chain(["clone".to_owned()]));
        assert_eq!(public, reserved.map(str::to_owned).collect(), "{file}");
    }
}

#[track_caller]
fn assert_refused(sort: MacroKind, options: &str, item: &str, words: &str) {
    let code = crate::expand(sort, options.parse().unwrap(), item.parse().unwrap());
    syn::parse2::<syn::File>(code.clone()).unwrap();
    let code = code.to_string();
    let errors = Vec::from_iter(code.split("compile_error").skip(1).map(|rest| rest.split('}').next().unwrap()));
    assert!(matches!(errors[..], [error] if error.contains(words)), "{item}: {errors:?}");
}

#[test]
fn an_attribute_that_changes_an_argument_on_its_way_gets_a_warning() {
    for (marker, options, words) in [
        ("call", r#"deserialize_with = "cents""#, Some("add a `serialize_with`")),
        ("call", r#"serialize_with = "euros""#, Some("add a `deserialize_with`")),
        ("call", "default, skip_serializing", Some("`skip_serializing` drops")),
        ("call", r#"rename(deserialize = "sum")"#, Some("add `alias =")),
        ("query(public, principal)", "default", Some("add the option `fields`")),
        ("call", r#"deserialize_with = "cents", serialize_with = "euros""#, None),
        ("call", r#"rename(deserialize = "sum"), alias = "amount""#, None),
        ("call(public)", r#"default, rename = "sum", with = "money", skip_serializing_if = "is_zero""#, None),
    ] {
        let item =
            format!("impl Cart {{ #[{marker}] fn pay(&self, by: String, #[serde({options})] amount: u64) {{}} }}");
        let code = crate::expand(MacroKind::Durable, quote!(kind = "cart"), item.parse().unwrap()).to_string();
        assert_eq!(code.contains(words.unwrap_or("SERDE_ATTRIBUTE")), words.is_some(), "{item}");
    }
}

#[test]
fn half_a_handover_or_a_misspelt_callback_gets_a_warning() {
    for (methods, words) in [
        ("fn prepare_handover(&mut self) {}", Some("without `accept_handover`")),
        ("fn accept_handover(&mut self, state: State) {}", Some("without `prepare_handover`")),
        ("fn begin_serving(&mut self) {}", Some("add a `ServeCause`")),
        ("fn watch_ended(&mut self) {}", Some("take a `ChildId` and an `EndReason`")),
        ("type Subscriber = u8; fn subscriber_arived(&mut self) {}", Some("name it `subscriber_arrived`")),
        (
            "type Subscriber = u8; fn subscriber_arrived(&mut self, id: Id, it: u8) {} fn subscriber_left(&self) {}",
            Some("name it `subscriber_departed`"),
        ),
        ("fn prepare_handoff(&mut self) {}", Some("name it `prepare_handover`")),
        ("fn prepare_handover(&mut self) {} fn accept_handover(&mut self, state: State) {}", None),
        ("fn role_change(&self) {} #[call] fn begin_service(&self) { self.role_change() }", None),
    ] {
        let item = format!("impl Game {{ {methods} }}").parse().unwrap();
        let code = crate::expand(MacroKind::Child, quote!(kind = "game"), item).to_string();
        assert_eq!(code.contains(words.unwrap_or("CALLBACK")), words.is_some(), "{methods}");
    }
}

#[test]
fn a_wrong_handover_option_gets_one_error() {
    for (option, methods, words) in [
        ("handover", "fn prepare_handover(&mut self) {}", "remove the method or the option"),
        ("handover = false", "fn prepare_handover(&mut self) {}", "`handover = false` contradicts"),
        ("handover = never", "", "expected boolean"),
        ("handover(skip(a))", "", "`keep`, `only`"),
        ("handover(only(a, b))", "", "takes one field"),
        ("handover(keep(a, a))", "", "each field once"),
        ("handover(only(a), keep(b))", "", "one `keep` or one `only`"),
    ] {
        assert_refused(
            MacroKind::Child,
            &format!(r#"kind = "game", {option}"#),
            &format!("impl Game {{ {methods} }}"),
            words,
        );
    }
}

#[test]
fn a_wrong_item_or_option_gets_one_error() {
    let name = r#"kind = "cart""#;
    let block = "impl Cart {}";
    for (options, item, words) in [
        (name, "struct Cart;", "on the type's `impl` block"),
        (name, "impl Durable for Cart {}", "write a plain `impl` block"),
        (name, "impl<T> Cart<T> { #[call] fn add(&mut self) {} }", "one concrete type"),
        (r#"kind = "my cart""#, block, "1 to 64 letters"),
        (r#"name = "cart""#, block, "the options here are `kind`"),
        (r#"kind = "cart", rename_all = "pascal""#, block, "PascalCase"),
    ] {
        assert_refused(MacroKind::Durable, options, item, words);
    }
}

#[test]
fn a_wrong_method_gets_one_error() {
    use MacroKind::{Child, Durable};

    for (sort, methods, words) in [
        (Durable, "#[call] fn add(self) {}", "take `&mut self`"),
        (Durable, "#[call] #[query] fn add(&self) {}", "one marker"),
        (Durable, "#[call] fn add<T>(&mut self, item: T) {}", "remove the generics"),
        (Durable, "#[call] fn add(&mut self, item: impl Into<String>) {}", "concrete type"),
        (Durable, "#[call] fn add(&mut self, item: Cow<'_, str>) {}", "owned"),
        (Durable, "#[call] fn add(&mut self, _: u8, count: u8) {}", "give it a name"),
        (Durable, "#[call] fn add(&mut self, #[serde(default)] count: u8) {}", "add the option `fields`"),
        (Durable, "#[call] fn add(&mut self, reply: Responder<u8>) {}", "remove the responder"),
        (Durable, "#[call] fn add(&mut self, #[cfg(unix)] count: u8) {}", "put this `cfg` on the method"),
        (Durable, "#[call(existing)] fn add(&mut self) {}", "add `public`"),
        (Durable, "#[query(public, principal)] fn mine(&self) {}", "`principal: String`"),
        (Durable, "#[query] fn count(&self, ctx: &mut Turn<Self>) {}", "a query has no turn"),
        (Durable, "#[result(public)] fn done(&mut self, a: A, b: B) {}", "unknown option"),
        (Durable, "#[result] fn done(&mut self, result: B) {}", "must take the activity"),
        (
            Durable,
            "#[call(untagged)] fn a(&self) {} #[call(untagged)] fn b(&self) {}",
            "remove one `untagged`",
        ),
        (Durable, "#[alarm] fn a(&self, a: &str) {} #[alarm] fn b(&self, b: &str) {}", "only one method"),
        (Durable, "#[alarm] fn a(&self) {} fn alarm(&self) {}", "mark this method too"),
        (
            Durable,
            "#[call] fn a(&self) {} #[cfg(unix)] #[call(name = \"a\")] fn b(&self) {}",
            "change one `name`",
        ),
        (Durable, "#[call(untagged)] fn a(&self, a: String) {} #[call] fn b(&self) {}", "`fields` to `b`"),
        (
            Durable,
            "#[query] fn a(&self) {} #[query(untagged)] fn b(&self, b: Option<String>) {}",
            "`fields` to `a`",
        ),
        (
            Child,
            "#[call(untagged)] fn a(&self, a: HashMap<K, V>) {} #[call] fn b(&self, b: B) {}",
            "remove `untagged`",
        ),
        (Durable, "#[cfg(unix)] fn rolls_back(reply: &R) -> bool {}", "would undo no turn"),
        (Child, "fn start(&mut self) {}", "takes no `self`"),
        (Child, "fn start(#[serde(default)] score: u8) -> Self {}", "take a struct"),
        (Child, "#[call(public)] fn add(&mut self) {}", "unknown option"),
        (Child, "#[call] fn add(&mut self, reply: Responder<u8>) -> u8 {}", "remove the return type"),
    ] {
        assert_refused(sort, r#"kind = "cart""#, &format!("impl Cart {{ {methods} }}"), words);
    }
}

#[test]
fn typed_methods_have_the_doc_comment_without_its_code() {
    let block = quote! {
        impl Lot {
            /// Places a bid.
            /// ```
            /// example();
            /// ```
            #[call]
            fn bid(&mut self) {}
        }
    };
    let code = crate::expand(MacroKind::Child, quote!(kind = "lot"), block).to_string();
    assert!(code.contains(r"Places a bid.\n\nRuns `Lot::bid` on the child."), "{code}");
}

#[test]
fn a_cast_or_a_bare_stream_gets_its_remedy() {
    for (method, words) in [
        ("#[cast] fn add(&mut self) {}", "mark the method `#[call]`"),
        ("#[call] fn rows(&self) -> impl futures::Stream<Item = u32> { rows() }", "return `Streamed<T>`"),
    ] {
        assert_refused(MacroKind::Child, r#"kind = "game""#, &format!("impl Game {{ {method} }}"), words);
    }
}
