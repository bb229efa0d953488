//! Describes the exposed routes in OpenAPI 3.1.

use axum::RequestPartsExt;
use axum::extract::{NestedPath, Path};
use axum::http::request::Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};

use super::Verb;
use super::endpoint::Signature;
use super::exposed::{Route, Work};
use super::schema::COMPONENTS;

/// The characters that are escaped in a segment of a path.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The characters that no id has, as a class of a pattern.
const CONTROLS: &str = r"\x00-\x1f\x7f-\x9f";

/// The named schemas of the document.
type Components = Map<String, Value>;

fn named(schema: &str) -> Value {
    json!({"$ref": format!("{COMPONENTS}{schema}")})
}

fn content(description: &str, schema: &Value) -> Value {
    json!({"description": description, "content": {"application/json": {"schema": schema}}})
}

fn parameter(name: &str, place: &str, description: &str, schema: &Value) -> Value {
    json!({"name": name, "in": place, "description": description, "required": place == "path", "schema": schema})
}

fn matching(pattern: &str) -> Value {
    json!({"type": "string", "pattern": format!("^{pattern}$")})
}

/// A text of up to 256 bytes. JSON Schema counts characters, so beyond ASCII this allows only as many as always fit.
fn short_text(shortest: u8, forbidden: &str) -> Value {
    matching(&format!("([ -~]{{{shortest},256}}|[^{forbidden}]{{1,64}})"))
}

fn object(required: &[&str], properties: Value) -> Value {
    json!({"type": "object", "required": required, "properties": properties})
}

/// An error, with the schema of the application's `detail` if it can have one.
fn error_response(detail: Option<Value>) -> Value {
    let text = json!({"type": "string"});
    let mut error = json!({"code": text, "message": text, "hint": text, "may_have_been_handled": {"type": "boolean"}});
    if let Some(detail) = detail {
        error["detail"] = detail;
    }
    object(&["error"], json!({"error": object(&["code", "message", "hint"], error)}))
}

fn body_schema(signature: &Signature, components: &mut Components) -> Value {
    if signature.fields.is_empty() {
        return signature.body.add_to(components);
    }

    let required = signature
        .fields
        .iter()
        .filter_map(|(name, is_required, _)| name.as_deref().filter(|_| *is_required));
    let mut body = object(&Vec::from_iter(required), json!({}));

    let mut flattened = Vec::new();
    for (name, _, schema) in &signature.fields {
        let schema = schema.add_to(components);
        match name {
            Some(name) => body["properties"][name] = schema,
            None => flattened.push(flatten(&schema, &mut components.clone(), &mut body)),
        }
    }

    if !flattened.is_empty() {
        body["allOf"] = flattened.into();
    }

    body
}

/// The schema of a value whose members stand beside the others of `body`. Each reference is followed at most once.
fn flatten(schema: &Value, unvisited: &mut Components, body: &mut Value) -> Value {
    let target = schema["$ref"]
        .as_str()
        .and_then(|it| unvisited.remove(it.strip_prefix(COMPONENTS)?));
    let Value::Object(mut schema) = target.unwrap_or_else(|| schema.clone()) else { return json!({}) };

    // Serde reads an `Option` as `None` if its members are absent.
    if schema.get("type").is_some_and(|it| it == "null") {
        return json!({});
    }

    for keyword in ["additionalProperties", "unevaluatedProperties"] {
        if let Some(values) = schema.remove(keyword).filter(Value::is_object) {
            body["unevaluatedProperties"] = values;
        }
    }

    for keyword in ["allOf", "anyOf", "oneOf"] {
        let choices = schema.get_mut(keyword).and_then(Value::as_array_mut).into_iter().flatten();
        for choice in choices {
            *choice = flatten(choice, unvisited, body);
        }
    }

    schema.into()
}

fn responses(success: Value, signature: Option<&Signature>, components: &mut Components) -> Value {
    let refusal = |description: &str| content(description, &named("Failure"));
    let mut responses = json!({
        "200": success,
        "401": refusal("The token is missing or unknown."),
        "403": refusal("The token does not allow the request."),
        "default": refusal("An error."),
    });

    let Some(signature) = signature else { return responses };
    if signature.must_exist {
        responses["404"] = refusal("The child does not exist.");
    }

    if let Some(statuses) = signature.error_statuses {
        let description =
            "The child's own error, with the code `rejected` and a `detail`. Other codes have no `detail`.";
        let rejected = content(description, &error_response(Some(signature.error.add_to(components))));
        for status in statuses {
            responses[status.to_string()] = rejected.clone();
        }
    }

    responses
}

/// A program that has asked for schemas would otherwise not notice that some are missing.
fn warn_of_missing_schemas(route: &Route) {
    let Some(signature) = route.signature().filter(|_| cfg!(feature = "schemas")) else { return };
    let fields = signature.fields.iter().map(|(.., schema)| schema);
    let schemas = [&signature.body, &signature.reply, &signature.error].into_iter().chain(fields);
    let types = Vec::from_iter(schemas.filter_map(|schema| schema.type_without_schema));
    if !types.is_empty() {
        crate::log::warn!(?route, ?types, "the OpenAPI document allows any JSON for these types: derive `JsonSchema`");
    }
}

fn operation(route: &Route, components: &mut Components) -> Value {
    warn_of_missing_schemas(route);
    let id = parameter(
        "id",
        "path",
        "The child's id: 1 to 256 bytes, without control characters.",
        &short_text(1, CONTROLS),
    );

    let (parameters, body, success) = match &route.work {
        Work::Request(operation) => {
            let key = parameter(
                "Idempotency-Key",
                "header",
                "A repeat under this key gets the first reply, and has no effect.",
                &matching(r#"("[ !#-~]{1,254}"|[!#-~][ -~]{0,255})"#),
            );

            let signature = &operation.signature;
            let body = content("The request.", &body_schema(signature, components));
            let reply = content("The reply.", &signature.reply.add_to(components));
            let parameters = if route.verb == Verb::Call { vec![id, key] } else { vec![id] };
            (parameters, Some((body, signature.needs_body)), reply)
        }
        Work::Search(names) => {
            let search = json!({"allOf": [named("Search"), {"properties": {"name": {"enum": names}}}]});
            let body = content("A search by one indexed value.", &search);
            (Vec::new(), Some((body, true)), content("The children that match.", &named("SearchPage")))
        }
        Work::Events(_) => {
            let event_id = matching("([0-9a-f]{1,16}-)?[0-9]{1,19}");
            let resume = |name, place| parameter(name, place, "Resumes after the event that has this id.", &event_id);
            let stream = json!({
                "description": r#"Server-sent events, whose data are `{"number":1,"event":...}` or `{"gap":true}`."#,
                "content": {"text/event-stream": {"schema": {"type": "string"}}},
            });
            (vec![id, resume("Last-Event-ID", "header"), resume("after", "query")], None, stream)
        }
    };

    let mut operation = json!({
        "operationId": Vec::from_iter([route.kind, route.verb.name()].into_iter().chain(route.name())).join("_"),
        "tags": [route.kind],
        "parameters": parameters,
        "responses": responses(success, route.signature(), components),
    });

    if let Some(description) = route.signature().and_then(|signature| signature.description.as_deref()) {
        operation["description"] = description.into();
    }

    let Some((mut body, is_required)) = body else { return json!({"get": operation}) };
    body["required"] = is_required.into();
    operation["requestBody"] = body;
    json!({"post": operation})
}

/// The conditions of a search are all texts, or all integers.
fn search() -> Value {
    let conditions = |value: Value| json!({"equal": value, "from": value, "above": value, "to": value, "below": value});
    let text = short_text(0, r"\x00");
    let flag = json!({"type": "boolean"});
    let mut texts = conditions(text.clone());
    texts["prefix"] = text;

    let integers = conditions(json!({"type": "integer", "format": "int64", "minimum": i64::MIN, "maximum": i64::MAX}));
    let forms = [texts, integers].map(|mut members| {
        members["name"] = json!({"type": "string"});
        members["id_prefix"] = short_text(0, CONTROLS);
        members["descending"] = flag.clone();
        members["partial"] = flag.clone();
        members["after"] = json!({"type": ["string", "null"], "description": "The `next` of the same search."});
        members["limit"] = json!({"type": "integer", "minimum": 1, "maximum": 1_000});
        json!({"type": "object", "required": ["name"], "properties": members, "additionalProperties": false})
    });

    json!({"anyOf": forms})
}

pub(super) fn document(hub: &str, routes: &[Route]) -> Value {
    let text = json!({"type": "string"});
    let flag = json!({"type": "boolean"});
    let value = named("IndexValue");
    let cursor = json!({"type": ["string", "null"]});
    let page = json!({"hits": {"type": "array", "items": named("Hit")}, "next": cursor, "partial": flag});
    let hit = json!({"id": text, "values": {"type": "object", "additionalProperties": value}});
    let own = [
        ("IndexValue", json!({"oneOf": [text, {"type": "integer", "format": "int64"}]})),
        ("Search", search()),
        ("Hit", object(&["id", "values"], hit)),
        ("SearchPage", object(&["hits", "next", "partial"], page)),
        ("Failure", error_response(None)),
    ];

    let mut components = Components::from_iter(own.map(|(name, schema)| (name.to_owned(), schema)));
    let paths = Map::from_iter(routes.iter().map(|route| (route.path(), operation(route, &mut components))));
    json!({
        "openapi": "3.1.0",
        "info": {"title": hub, "version": "1"},
        "security": [{"token": []}],
        "paths": paths,
        "components": {"securitySchemes": {"token": {"type": "http", "scheme": "bearer"}}, "schemas": components},
    })
}

/// The document for one request. If the gateway's router is nested in another, `servers` has the path that leads to it.
pub(super) async fn as_mounted(document: &Value, parts: &mut Parts) -> Value {
    let mut document = document.clone();
    let Some(nested) = parts.extensions.get::<NestedPath>() else { return document };
    let mut url = nested.as_str().trim_end_matches('/').to_owned();
    let path_values = parts
        .extract::<Path<Vec<(String, String)>>>()
        .await
        .map(|path| path.0)
        .unwrap_or_default();
    for (name, value) in path_values {
        url = url.replace(&format!("{{{name}}}"), &utf8_percent_encode(&value, RESERVED).to_string());
    }

    document["servers"] = json!([{"url": url}]);
    document
}
