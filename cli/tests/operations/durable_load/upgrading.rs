//! Replaces the nodes' programs while the callers go on.

use super::{NAMES, Proxies};
use crate::support::cluster::meet;
use crate::support::processes::Cluster;

impl<'a> Cluster<Proxies<'a>> {
    /// Rolls the new program out under `--max-protocol`, and then rolls the old one back. An old node that cannot read a
    /// record fails its caller.
    pub(super) fn roll_out_and_back(&mut self) {
        let old = self.site.programs.0[0];
        let new = self.site.programs.1;
        meet(&self.all());

        let (_, members) = self.nodes[0].get("/v1/members");
        let protocol = u16::try_from(members[0]["protocol"].as_u64().unwrap()).unwrap();

        self.site.max_protocol = Some(protocol);
        self.roll(new);
        self.roll(old);
        self.site.max_protocol = None;
    }

    /// Gives a node the new program.
    pub(super) fn upgrade(&mut self, at: usize) {
        self.replace(at, self.site.programs.1);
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
}
