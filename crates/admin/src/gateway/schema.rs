//! The JSON schema of one body or reply, and its place among the named schemas of the OpenAPI document.

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

/// The beginning of a reference to a named schema.
pub(super) const COMPONENTS: &str = "#/components/schemas/";

#[derive(Debug)]
pub(super) struct Schema {
    root: Value,
    /// The named schemas to which `root` refers.
    definitions: Map<String, Value>,
    /// The Rust type, if the schema allows any JSON because that type lacks `JsonSchema`.
    pub(super) type_without_schema: Option<&'static str>,
}

impl Default for Schema {
    fn default() -> Self {
        Self::given(json!({}))
    }
}

fn is_allowed(character: char) -> bool {
    character.is_ascii_alphanumeric() || "._-".contains(character)
}

/// Points all references to the schema `old` at `new`.
fn rename_references(value: &mut Value, old: &str, new: &str) {
    let decoded = |name: &str| {
        percent_decode_str(name)
            .decode_utf8_lossy()
            .replace("~1", "/")
            .replace("~0", "~")
    };

    match value {
        Value::Array(items) => {
            for item in items.iter_mut() {
                rename_references(item, old, new);
            }
        }
        Value::Object(members) => {
            let target = members
                .get("$ref")
                .and_then(Value::as_str)
                .and_then(|it| it.strip_prefix(COMPONENTS));
            if target.is_some_and(|name| decoded(name) == old) {
                members.insert("$ref".to_owned(), format!("{COMPONENTS}{new}").into());
            }

            for member in members.values_mut() {
                rename_references(member, old, new);
            }
        }
        _ => {}
    }
}

/// A definition whose name is invalid or belongs to another schema, and the name that it gets instead.
fn next_renaming(definitions: &Map<String, Value>, components: &Map<String, Value>) -> Option<(String, String)> {
    let fits = |name: &str, schema: &Value| components.get(name).is_none_or(|taken| taken == schema);
    let (old, schema) = definitions
        .iter()
        .find(|(name, it)| !name.chars().all(is_allowed) || !fits(name, it))?;
    let stem = old.replace(|character| !is_allowed(character), "_");
    let mut names = std::iter::once(stem.clone()).chain((2..=u32::MAX).map(|number| format!("{stem}{number}")));
    Some((old.clone(), names.find(|name| !definitions.contains_key(name) && fits(name, schema))?))
}

/// Adds the ranges of integers, which `format` only names. The gateway reads no integer beyond 64 bits.
#[cfg(feature = "schemas")]
fn bound_integer(schema: &mut schemars::Schema, is_body: bool) {
    let (least, most): (i64, u64) = match schema.get("format").and_then(Value::as_str) {
        Some("uint32") => (0, u32::MAX.into()),
        Some("int32") => (i32::MIN.into(), i32::MAX.unsigned_abs().into()),
        Some("uint64" | "uint") => (0, u64::MAX),
        Some("int64" | "int") => (i64::MIN, i64::MAX.unsigned_abs()),
        Some("uint128") if is_body => (0, u64::MAX),
        Some("int128") if is_body => (i64::MIN, u64::MAX),
        _ => return,
    };

    schema.ensure_object().entry("minimum").or_insert(least.into());
    schema.ensure_object().entry("maximum").or_insert(most.into());
}

impl Schema {
    pub(super) fn given(root: Value) -> Self {
        Self { root, definitions: Map::new(), type_without_schema: None }
    }

    pub(super) fn lacking<T>() -> Self {
        Self { type_without_schema: Some(std::any::type_name::<T>()), ..Self::default() }
    }

    /// A type has two contracts: a field with a default is optional in a body, but always present in a reply.
    #[cfg(feature = "schemas")]
    pub(super) fn of<T: schemars::JsonSchema>(contract: schemars::generate::Contract) -> Self {
        use schemars::transform::{RecursiveTransform, Transform};

        let is_body = contract.is_deserialize();
        let mut bounds = RecursiveTransform(move |schema: &mut schemars::Schema| bound_integer(schema, is_body));
        let mut settings = schemars::generate::SchemaSettings::draft2020_12().with_transform(bounds.clone());
        settings.definitions_path = COMPONENTS.into();
        settings.contract = contract;
        let mut generator = settings.into_generator();
        let mut root = generator.subschema_for::<T>();
        bounds.transform(&mut root);
        // Some generators of clients do not read the schemas `true` and `false`.
        root.ensure_object();
        Self {
            root: root.to_value(),
            definitions: generator.take_definitions(true),
            type_without_schema: None,
        }
    }

    /// Adds the definitions to the document's `components`, and returns the schema. Equal definitions of one name are
    /// shared. Of two that differ, the later gets a number.
    pub(super) fn add_to(&self, components: &mut Map<String, Value>) -> Value {
        let mut root = self.root.clone();
        let mut definitions = self.definitions.clone();
        while let Some((old, new)) = next_renaming(&definitions, components) {
            let schema = definitions.remove(&old).unwrap_or_default();
            definitions.insert(new.clone(), schema);
            for value in definitions.values_mut().chain([&mut root]) {
                rename_references(value, &old, &new);
            }
        }

        components.extend(definitions);
        root
    }
}
