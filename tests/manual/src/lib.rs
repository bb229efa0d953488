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
        admin_api = "docs/admin-api.md",
        children = "docs/children.md",
        configuration = "docs/configuration.md",
        custom_strategies = "docs/custom-strategies.md",
        durable = "docs/durable.md",
        durable_retries = "docs/durable-retries.md",
        durable_testing = "docs/durable-testing.md",
        flight_recorder = "docs/flight-recorder.md",
        handover = "docs/handover.md",
        hooks = "docs/hooks.md",
        introduction = "docs/introduction.md",
        messaging = "docs/messaging.md",
        postgres = "docs/postgres.md",
        recipe_history = "docs/recipe-history.md",
        recipe_payment = "docs/recipe-payment.md",
        recipe_release = "docs/recipe-release.md",
        recipe_reservation = "docs/recipe-reservation.md",
        recipe_schedule = "docs/recipe-schedule.md",
        recipe_search = "docs/recipe-search.md",
        recipe_state = "docs/recipe-state.md",
        recipe_transfer = "docs/recipe-transfer.md",
        recipe_web = "docs/recipe-web.md",
        recovery = "docs/recovery.md",
        replication = "docs/replication.md",
        runtimes = "docs/runtimes.md",
        starting = "docs/starting.md",
        steering = "docs/steering.md",
        subscriptions = "docs/subscriptions.md",
        tutorial = "docs/tutorial.md",
        types = "docs/types.md",
        upgrading = "docs/upgrading.md",
    );
}
