use std::sync::{Arc, Mutex};

use process_hub::prelude::*;
use process_hub::turmoil::{Cluster, Faults, Simulation, note};
use tickets::mail::{Mail, Mailer, Ticket};
use tickets::{Show, ShowMessage, ShowReply};

/// Every ticket that any node has mailed.
#[derive(Default)]
struct Inbox(Mutex<Vec<Ticket>>);

impl Mail for Inbox {
    fn send(&self, ticket: Ticket) -> std::io::Result<()> {
        note(format!("{} gets a ticket for seat {}", ticket.buyer, ticket.seat));
        self.0.lock().unwrap().push(ticket);
        Ok(())
    }
}

fn simulation() -> Simulation {
    Simulation::of(|hub| hub.durable::<Show>())
        .resources(|hub, machine| hub.resource::<Mailer>(machine.shared::<Inbox>()))
        .faults(Faults::any())
}

async fn sell(cluster: Arc<Cluster>) {
    let buy = async |number| {
        let buyer = format!("buyer{number}");
        let reply = cluster.call_durable::<Show>("hamlet", ShowMessage::Buy(buyer.clone())).await;
        let Ok(ShowReply::Buy(Ok(seat))) = reply else { panic!("{buyer} gets no seat") };
        Ticket { show: "hamlet".into(), seat, buyer }
    };
    let sold = cluster.workload(20, buy).await;

    let mailed = || cluster.shared::<Inbox>().0.lock().unwrap().clone();
    cluster.until_async("each buyer has a ticket", async || sold.iter().all(|it| mailed().contains(it))).await;
    for ticket in mailed() {
        assert!(sold.contains(&ticket), "{} has a ticket for another buyer's seat", ticket.buyer);
    }
}
