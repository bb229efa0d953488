//! Replaces the nodes' programs while the callers go on.

use process_hub_admin::shared::api::durable::RecordRow;

use super::{NAMES, Proxies};
use crate::support::cluster::meet;
use crate::support::processes::Cluster;
use crate::support::{until, when};

impl<'a> Cluster<Proxies<'a>> {
    /// Rolls the new program out under `--max-protocol`, and then rolls the old one back. An old node that cannot read a
    /// record fails its caller. The test takes this way back from protocol 5 on.
    pub(super) fn roll_out_and_back(&mut self) {
        let old = self.site.programs.0[0];
        let new = self.site.programs.1;
        meet(&self.all());

        let (_, members) = self.nodes[0].get("/v1/members");
        let protocol = u16::try_from(members[0]["protocol"].as_u64().unwrap()).unwrap();
        if protocol < 5 {
            return;
        }

        self.site.max_protocol = Some(protocol);
        self.roll(new);
        assert!(protocol >= 6 || !self.is_marked(), "`--max-protocol` holds the mark back");

        self.roll(old);
        self.site.max_protocol = None;
    }

    /// Gives a node the new program. After the last node, waits until the records have the new protocol's fields.
    pub(super) fn upgrade(&mut self, at: usize) {
        self.replace(at, self.site.programs.1);
        if at == NAMES.len() - 1 {
            until("the store has the mark of protocol 6", || when(self.is_marked(), ()));
            println!("the store has the mark of protocol 6");
        }
    }

    fn roll(&mut self, program: &'a str) {
        for at in 0..NAMES.len() {
            self.site.run.await_work();
            self.replace(at, program);
            meet(&self.all());
        }
        self.site.run.await_work();
    }

    fn replace(&mut self, at: usize, program: &'a str) {
        println!("{} leaves, and returns as {program}; --max-protocol: {:?}", NAMES[at], self.site.max_protocol);
        self.stop(at);
        self.site.programs.0[at] = program;
        self.start(at, &[]);
    }

    /// Whether the store has the mark of protocol 6, under which exported records are sealed.
    fn is_marked(&self) -> bool {
        let (_, mut page) = until("the first node exports", || {
            let answer = self.nodes[0].get("/v1/hubs/demo/archive/tally");
            when(answer.0 == 200, answer)
        });
        let record: RecordRow = serde_json::from_value(page["records"][0].take()).unwrap();
        record.bytes().unwrap().starts_with(b"PHP\x02")
    }
}
