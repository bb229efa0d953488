//! A seed decides tokio's own random choices.

use std::collections::BTreeSet;
use std::future::ready;
use std::io::Write;
use std::time::Duration;

use process_hub::prelude::*;
use tokio::sync::{mpsc, watch};

use super::stories::in_another_process;
use crate::sim::{Fault, Faults, Simulation};

#[derive(Default)]
struct Dice;

#[process_hub::child(kind = "dice")]
impl Dice {
    /// Returns the order in which a `watch` wakes its tasks, and the branch that each task's `select!` takes.
    #[call]
    async fn roll(&mut self) -> Vec<(u8, u8)> {
        let go = watch::Sender::new(());
        let (sender, mut rolls) = mpsc::unbounded_channel();
        let mut all = Vec::new();

        for task in 0..8 {
            let mut go = go.subscribe();
            let sender = sender.clone();
            tokio::spawn(async move {
                let _ = go.changed().await;
                sender.send((task, tokio::select! { side = ready(0) => side, side = ready(1) => side }))
            });
        }

        tokio::time::sleep(Duration::from_millis(2)).await;
        go.send_replace(());
        while all.len() < 8 {
            all.extend(rolls.recv().await);
        }

        all
    }
}

#[test]
fn select_and_watch_repeat_in_another_process() {
    if std::env::var_os("INNER_TEST").is_some() {
        let faults = Faults::only([Fault::Restart])
            .at_most(1)
            .between(Duration::ZERO..Duration::from_millis(300));
        let dice = Simulation::of(|hub| hub.child::<Dice>().static_children(ChildSpec::of::<Dice>("d", ())));
        dice.nodes(2).faults(faults).seeds(0..20).threads(2).run(async |cluster| {
            let roll = async |_| cluster.ask("d", async |it: ChildRef<Dice>| it.roll().await).await;
            let line = format!("rolls {:?} at {:?}\n", cluster.workload(4, roll).await, cluster.wall_clock());
            std::io::stderr().write_all(line.as_bytes()).unwrap();
        });
        return;
    }

    let rolls = || {
        BTreeSet::from_iter(
            in_another_process()
                .lines()
                .filter(|it| it.starts_with("rolls"))
                .map(str::to_owned),
        )
    };
    let first = rolls();
    assert_eq!((first.len(), first), (20, rolls()));
}
