//! Serves the live page, whose files are in `crates/admin/page`.
//!
//! These files are served without a token, because a browser cannot send a token when it navigates. They are the same
//! on every node, since the page gets all its data from the API. The page's URLs are relative, so it also works under a
//! path prefix.

use axum::Router;
use axum::extract::Request;
use axum::http::Method;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Redirect};
use axum::routing::MethodRouter;
use process_hub_typed::NodeHandle;

use crate::http::handler::get;

/// The page lies under `/v1`, where it cannot collide with the routes of a user's router.
const FOLDER: &str = "/v1/page";

/// The content security policy. The page may load only its own files and connect only to its own node. It cannot turn
/// text into markup, submit a form or be shown in a frame.
const SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Each file's path under [`FOLDER`], media type and content.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../../page/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("../../page/style.css")),
    ("/icon.svg", "image/svg+xml", include_str!("../../page/icon.svg")),
    ("/actions.js", SCRIPT, include_str!("../../page/actions.js")),
    ("/activity.js", SCRIPT, include_str!("../../page/activity.js")),
    ("/api.js", SCRIPT, include_str!("../../page/api.js")),
    ("/children.js", SCRIPT, include_str!("../../page/children.js")),
    ("/cluster.js", SCRIPT, include_str!("../../page/cluster.js")),
    ("/detail.js", SCRIPT, include_str!("../../page/detail.js")),
    ("/dom.js", SCRIPT, include_str!("../../page/dom.js")),
    ("/feed.js", SCRIPT, include_str!("../../page/feed.js")),
    ("/health.js", SCRIPT, include_str!("../../page/health.js")),
    ("/main.js", SCRIPT, include_str!("../../page/main.js")),
    ("/state.js", SCRIPT, include_str!("../../page/state.js")),
    ("/streams.js", SCRIPT, include_str!("../../page/streams.js")),
    ("/sync.js", SCRIPT, include_str!("../../page/sync.js")),
    ("/traffic.js", SCRIPT, include_str!("../../page/traffic.js")),
    ("/words.js", SCRIPT, include_str!("../../page/words.js")),
];

pub(crate) fn routes() -> Router<NodeHandle> {
    let router = Router::new().route(FOLDER, get(async || Redirect::temporary("page/")));
    FILES.iter().fold(router, |router, &(path, media_type, content)| {
        router.route(&format!("{FOLDER}{path}"), get(move || async move { file(media_type, content) }))
    })
}

/// Redirects from the root of a dedicated listener to the page.
pub(crate) fn redirect_from_root() -> MethodRouter<NodeHandle> {
    get(async || Redirect::temporary("v1/page/"))
}

/// Whether the request asks for one of the page's files, or for a redirect to it.
pub(crate) fn is_requested(request: &Request) -> bool {
    let path = request.uri().path();
    let is_file = |name: &str| name.is_empty() || FILES.iter().any(|(known, ..)| *known == name);
    matches!(*request.method(), Method::GET | Method::HEAD)
        && (path == "/" || path.strip_prefix(FOLDER).is_some_and(is_file))
}

fn file(media_type: &'static str, content: &'static str) -> impl IntoResponse {
    let headers = [
        (CONTENT_TYPE, media_type),
        (CONTENT_SECURITY_POLICY, SECURITY_POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        // Make browsers revalidate every file, so that they do not mix the files of two releases after an upgrade.
        (CACHE_CONTROL, "no-cache"),
    ];

    (headers, content)
}
