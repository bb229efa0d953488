//! Compiles and runs the examples of the README, the manual and the API reference as doc tests.

#[cfg(doctest)]
mod pages {
    macro_rules! pages {
        ($($page:ident = $path:literal),* $(,)?) => {
            $(#[doc = include_str!(concat!("../../../../", $path))] mod $page {})*
        };
    }
    pages!(
        readme = "README.md",
        front_page = "hub/README.md",
        admin_api = "docs/reference/admin-api.md",
        children = "docs/children/children.md",
        configuration = "docs/reference/configuration.md",
        connections = "docs/children/connections.md",
        custom_strategies = "docs/strategies/custom-strategies.md",
        database = "docs/children/database.md",
        deploy = "docs/operate/deploy.md",
        durable = "docs/durable/durable.md",
        durable_indexes = "docs/durable/indexes.md",
        durable_messages = "docs/durable/messages.md",
        durable_reference = "docs/durable/reference.md",
        durable_retries = "docs/durable/retries.md",
        durable_rows = "docs/durable/rows.md",
        durable_testing = "docs/durable/testing.md",
        handover = "docs/children/handover.md",
        hooks = "docs/children/hooks.md",
        monitors = "docs/children/monitors.md",
        recipe_calls = "docs/children/recipe-calls.md",
        recipe_device = "docs/durable/recipe-device.md",
        recipe_payment = "docs/durable/recipe-payment.md",
        recipe_release = "docs/durable/recipe-release.md",
        recipe_reservation = "docs/durable/recipe-reservation.md",
        recipe_singleton = "docs/children/recipe-singleton.md",
        recipe_state = "docs/durable/recipe-state.md",
        releases = "docs/children/releases.md",
        running = "docs/operate/running.md",
        runtimes = "docs/core/runtimes.md",
        starting = "docs/children/starting.md",
        subscriptions = "docs/children/subscriptions.md",
        testing = "docs/children/testing.md",
        timers = "docs/children/timers.md",
        tutorial = "docs/start/tutorial.md",
        websockets = "docs/children/websockets.md",
    );
    pages!(
        api_guide = "hub/src/guide.md",
        api_call_error = "crates/typed/src/examples/call_error.md",
        api_child_address = "crates/typed/src/examples/child_address.md",
        api_child_query = "crates/typed/src/examples/child_query.md",
        api_child_ref = "crates/typed/src/examples/child_ref.md",
        api_child_spec = "core/src/api/child_spec.md",
        api_context = "crates/typed/src/examples/context.md",
        api_context_subscribe = "crates/typed/src/examples/context_subscribe.md",
        api_events = "crates/typed/src/examples/events.md",
        api_get_or_start = "crates/typed/src/examples/get_or_start.md",
        api_hub = "crates/typed/src/examples/hub.md",
        api_hub_builder = "crates/typed/src/examples/hub_builder.md",
        api_node_handle = "crates/typed/src/examples/node_handle.md",
        api_operator = "crates/typed/src/examples/operator.md",
        api_responder = "crates/typed/src/examples/responder.md",
        api_set_timer = "crates/typed/src/examples/set_timer.md",
        api_spawn = "crates/typed/src/examples/spawn.md",
        api_start_children = "crates/typed/src/examples/start_children.md",
        api_start_options = "crates/typed/src/examples/start_options.md",
        api_state = "crates/typed/src/examples/state.md",
        api_subscribe = "crates/typed/src/examples/subscribe.md",
        api_subscription = "crates/typed/src/examples/subscription.md",
        api_test_child = "crates/typed/src/examples/test_child.md",
        api_watch = "crates/typed/src/examples/watch.md",
    );
}
