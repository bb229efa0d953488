//! Compiles and runs the examples of the README and the manual as doc tests.

#[cfg(doctest)]
mod pages {
    macro_rules! pages {
        ($($page:ident = $path:literal),* $(,)?) => {
            $(#[doc = include_str!(concat!("../../../", $path))] mod $page {})*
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
        durable = "docs/durable/durable.md",
        durable_retries = "docs/durable/retries.md",
        durable_testing = "docs/durable/testing.md",
        flight_recorder = "docs/operate/flight-recorder.md",
        handover = "docs/children/handover.md",
        hooks = "docs/children/hooks.md",
        introduction = "docs/start/introduction.md",
        messaging = "docs/children/messaging.md",
        monitors = "docs/children/monitors.md",
        postgres = "docs/durable/postgres.md",
        recipe_axum = "docs/children/recipe-axum.md",
        recipe_blocking = "docs/children/recipe-blocking.md",
        recipe_deadline = "docs/children/recipe-deadline.md",
        recipe_events = "docs/children/recipe-events.md",
        recipe_history = "docs/durable/recipe-history.md",
        recipe_payment = "docs/durable/recipe-payment.md",
        recipe_release = "docs/durable/recipe-release.md",
        recipe_reservation = "docs/durable/recipe-reservation.md",
        recipe_schedule = "docs/durable/recipe-schedule.md",
        recipe_search = "docs/durable/recipe-search.md",
        recipe_singleton = "docs/children/recipe-singleton.md",
        recipe_state = "docs/durable/recipe-state.md",
        recipe_transfer = "docs/durable/recipe-transfer.md",
        recipe_watcher = "docs/children/recipe-watcher.md",
        recipe_web = "docs/durable/recipe-web.md",
        recovery = "docs/operate/recovery.md",
        replication = "docs/strategies/replication.md",
        running = "docs/operate/running.md",
        runtimes = "docs/core/runtimes.md",
        metadata = "docs/children/metadata.md",
        starting = "docs/children/starting.md",
        steering = "docs/operate/steering.md",
        subscriptions = "docs/children/subscriptions.md",
        testing = "docs/children/testing.md",
        timers = "docs/children/timers.md",
        tutorial = "docs/start/tutorial.md",
        types = "docs/children/types.md",
        upgrading = "docs/operate/upgrading.md",
    );
}
