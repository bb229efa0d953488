//! A driver that does not report the end of an instance.

use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::Request;
use process_hub_core::driver::testing::Host;
use process_hub_core::request::StopOptions;

use crate::world::build::start;
use crate::world::{hub_id, id, node, spec};

#[test]
fn unanswered_stop_is_listed_as_overdue() {
    let config = HubConfig::new(hub_id());
    let mut host = Host::new(NodeConfig::new(node("n1"), "n1"), 0);
    host.ask(Request::open_hub(config.clone()));
    host.ask(start(vec![spec("forgotten"), spec("reported")]));
    host.quiet(config.stop_timeout);
    let stop = |child| Request::Stop { hub: hub_id(), ids: vec![id(child)], options: StopOptions::default() };
    host.ask(stop("forgotten"));
    let forgotten = host.due.pop_front().unwrap();
    host.ask(stop("reported"));
    let reported = host.due.pop_front().unwrap();
    host.answer(reported, 0);

    host.run_to(host.now + config.stop_timeout * 2);
    assert_eq!(host.node.overdue_stops(), []);
    host.run_to(host.now + config.synchronization.sync_interval());
    assert_eq!(host.node.overdue_stops().iter().map(|stop| stop.id.as_str()).collect::<Vec<_>>(), ["forgotten"]);
    host.answer(forgotten, 0);
    assert_eq!(host.node.overdue_stops(), []);
}
