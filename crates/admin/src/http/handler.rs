//! One type for the admin API's handlers, and one for its middleware. Axum compiles several wrappers for each type that
//! it is given, so a type for each route would lengthen the build.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::middleware::{FromFnLayer, Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{self, MethodRouter};
use futures_util::future::{BoxFuture, FutureExt};
use process_hub_typed::NodeHandle;

type Answer = BoxFuture<'static, Response>;
type Middleware = Arc<dyn Fn(Request, Next) -> Answer + Send + Sync>;
type Layer = FromFnLayer<fn(State<Middleware>, Request, Next) -> Answer, Middleware, (State<Middleware>, Request)>;

#[derive(Clone)]
struct Erased(Arc<dyn Fn(Request, NodeHandle) -> Answer + Send + Sync>);

impl Handler<(), NodeHandle> for Erased {
    type Future = Answer;

    fn call(self, request: Request, node: NodeHandle) -> Answer {
        (self.0)(request, node)
    }
}

/// Axum already boxes the future of a handler function, so the erasure adds no allocation to a request.
fn erase<T>(handler: impl Handler<T, NodeHandle, Future = Answer>) -> Erased {
    Erased(Arc::new(move |request, node| handler.clone().call(request, node)))
}

pub(crate) fn get<T>(handler: impl Handler<T, NodeHandle, Future = Answer>) -> MethodRouter<NodeHandle> {
    routing::get(erase(handler))
}

pub(crate) fn post<T>(handler: impl Handler<T, NodeHandle, Future = Answer>) -> MethodRouter<NodeHandle> {
    routing::post(erase(handler))
}

pub(crate) fn delete<T>(handler: impl Handler<T, NodeHandle, Future = Answer>) -> MethodRouter<NodeHandle> {
    routing::delete(erase(handler))
}

/// Like [`axum::middleware::from_fn`], for middleware without extractors.
pub(crate) fn layer<F: Future<Output: IntoResponse> + Send + 'static>(
    middleware: impl Fn(Request, Next) -> F + Send + Sync + 'static,
) -> Layer {
    fn run(State(middleware): State<Middleware>, request: Request, next: Next) -> Answer {
        middleware(request, next)
    }
    let middleware: Middleware =
        Arc::new(move |request, next| Box::pin(middleware(request, next).map(IntoResponse::into_response)));
    from_fn_with_state(middleware, run as _)
}

/// Like [`from_fn_with_state`], for middleware that extracts only the state.
pub(crate) fn layer_with<S: Clone + Send + Sync + 'static, F: Future<Output: IntoResponse> + Send + 'static>(
    state: S,
    middleware: fn(State<S>, Request, Next) -> F,
) -> Layer {
    layer(move |request, next| middleware(State(state.clone()), request, next))
}
