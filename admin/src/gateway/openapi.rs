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

/// The named schemas of the document.
type Components = Map<String, Value>;

fn named(schema: &str) -> Value {
    json!({"$ref": format!("{COMPONENTS}{schema}")})
}

fn content(description: &str, schema: &Value) -> Value {
    json!({"description": description, "content": {"application/json": {"schema": schema}}})
}

fn parameter(name: &str, place: &str, description: &str) -> Value {
    json!({"name": name, "in": place, "description": description, "required": place == "path", "schema": {"type": "string"}})
}

fn object(required: &[&str], properties: Value) -> Value {
    json!({"type": "object", "required": required, "properties": properties})
}

/// An error, with the schema of the application's `detail` if it can have one.
fn failure(detail: Option<Value>) -> Value {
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
    let required = signature.fields.iter().filter(|(_, is_required, _)| *is_required).map(|(name, ..)| name.as_str());
    let properties = signature.fields.iter().map(|(name, _, schema)| (name.clone(), schema.add_to(components)));
    object(&Vec::from_iter(required), Value::Object(properties.collect()))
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
    if let Some(statuses) = signature.statuses {
        let description =
            "The child's own error, with the code `rejected` and a `detail`. Other codes have no `detail`.";
        let rejected = content(description, &failure(Some(signature.error.add_to(components))));
        statuses.iter().for_each(|status| responses[status.to_string()] = rejected.clone());
    }
    responses
}

/// A program that has asked for schemas would otherwise not notice that some are missing.
fn warn_of_untyped(route: &Route) {
    let Some(signature) = route.signature().filter(|_| cfg!(feature = "schemas")) else { return };
    let fields = signature.fields.iter().map(|(.., schema)| schema);
    let schemas = [&signature.body, &signature.reply, &signature.error].into_iter().chain(fields);
    let types = Vec::from_iter(schemas.filter_map(|schema| schema.lacking));
    if !types.is_empty() {
        tracing::warn!(?route, ?types, "the OpenAPI document allows any JSON for these types: derive `JsonSchema`");
    }
}

fn operation(route: &Route, components: &mut Components) -> Value {
    warn_of_untyped(route);
    let id = parameter("id", "path", "The child's id.");
    let (parameters, body, success) = match &route.work {
        Work::Request(operation) => {
            let key = parameter(
                "Idempotency-Key",
                "header",
                "A repeat under this key gets the first reply, and has no effect.",
            );
            let signature = &operation.signature;
            let body = content("The request.", &body_schema(signature, components));
            let reply = content("The reply.", &signature.reply.add_to(components));
            let parameters = if route.verb == Verb::Call { vec![id, key] } else { vec![id] };
            (parameters, Some((body, signature.needs_body)), reply)
        }
        Work::Search(names) => {
            let body = content(&format!("A search by one of these names: {}.", names.join(", ")), &named("Search"));
            (Vec::new(), Some((body, true)), content("The children that match.", &named("SearchPage")))
        }
        Work::Events(_) => {
            let resume = "Resumes after the event that has this id.";
            let stream = json!({
                "description": r#"Server-sent events, whose data are `{"number":1,"event":...}` or `{"gap":true}`."#,
                "content": {"text/event-stream": {"schema": {"type": "string"}}},
            });
            (vec![id, parameter("Last-Event-ID", "header", resume), parameter("after", "query", resume)], None, stream)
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

pub(super) fn document(hub: &str, routes: &[Route]) -> Value {
    let (text, flag) = (json!({"type": "string"}), json!({"type": "boolean"}));
    let (value, cursor) = (named("IndexValue"), json!({"type": ["string", "null"]}));
    let search = json!({
        "name": text, "equal": value, "prefix": text, "from": value, "above": value, "to": value, "below": value,
        "id_prefix": text, "descending": flag, "after": cursor, "partial": flag,
        "limit": {"type": "integer", "minimum": 1, "maximum": 1_000},
    });
    let page = json!({"hits": {"type": "array", "items": named("Hit")}, "next": cursor, "partial": flag});
    let hit = json!({"id": text, "values": {"type": "object", "additionalProperties": value}});
    let own = [
        ("IndexValue", json!({"oneOf": [text, {"type": "integer", "format": "int64"}]})),
        ("Search", object(&["name"], search)),
        ("Hit", object(&["id", "values"], hit)),
        ("SearchPage", object(&["hits", "next", "partial"], page)),
        ("Failure", failure(None)),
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
    for (name, value) in parts.extract::<Path<Vec<(String, String)>>>().await.map(|path| path.0).unwrap_or_default() {
        url = url.replace(&format!("{{{name}}}"), &utf8_percent_encode(&value, RESERVED).to_string());
    }
    document["servers"] = json!([{"url": url}]);
    document
}
