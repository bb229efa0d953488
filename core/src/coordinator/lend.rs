//! The state that the hub lends to its parts. These are macros, because a method would borrow the whole hub, including
//! the part that is about to change.

/// Lends a [`Topology`](crate::peers::Topology).
macro_rules! topology {
    ($hub:ident) => {
        &crate::peers::Topology {
            me: &$hub.me,
            phase: $hub.phase,
            attributes: &$hub.attributes,
            max_protocol: $hub.options.max_protocol,
            peers: &$hub.peers,
            view: &$hub.view,
        }
    };
}

/// Lends the [`Routes`](crate::calls::Routes) of calls.
macro_rules! routes {
    ($hub:ident) => {
        &mut crate::calls::Routes {
            topology: *topology!($hub),
            registry: &$hub.registry,
            supervisor: &$hub.supervisor,
            is_locked: $hub.quorum.is_locked(),
            other_requests: $hub.requests.len() + $hub.placement.moves().len() + $hub.disk.open_requests(),
            buffers: $hub.migrations.buffers($hub.config.scaled_limit(crate::config::limits::WAITING_MESSAGES)),
        }
    };
}

/// Lends the [`Cluster`](crate::requests::Cluster) that requests depend on.
macro_rules! cluster {
    ($hub:ident) => {
        &crate::requests::Cluster {
            config: &$hub.config,
            topology: *topology!($hub),
            registry: &$hub.registry,
            quorum: &$hub.quorum,
            finishing: &$hub.finishing,
            start_boot: $hub.presence.start_boot(),
            is_paused: $hub.placement.is_paused(),
            other_requests: $hub.calls.len() + $hub.placement.moves().len() + $hub.disk.open_requests(),
        }
    };
}

/// Lends the state that this node's streams describe: [`LocalState`](crate::sync::Own).
macro_rules! own {
    ($hub:ident) => {
        &crate::sync::LocalState {
            config: &$hub.config,
            me: &$hub.me,
            phase: $hub.phase,
            max_protocol: $hub.options.max_protocol,
            view: &$hub.view,
            quorum: &$hub.quorum,
            registry: &$hub.registry,
            supervisor: &$hub.supervisor,
            requests: &$hub.requests,
            placement: &$hub.placement,
            labels: &$hub.attributes.labels,
        }
    };
}

/// Lends the [`Site`](crate::site::Site) that placement and handover decide from.
macro_rules! site {
    ($hub:ident) => {
        &crate::site::Site {
            config: &$hub.config,
            topology: *topology!($hub),
            quorum: &$hub.quorum,
            presence: &$hub.presence,
            registry: &$hub.registry,
            supervisor: &$hub.supervisor,
            pulls: $hub.sync.pulls(),
        }
    };
}
