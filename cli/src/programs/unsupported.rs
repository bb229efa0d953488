//! Stubs for systems other than Linux, which cannot run programs as children. Nodes there have no kind `program`, and
//! their configuration cannot allow any program.

use std::process::ExitCode;

use process_hub_typed::{Hub, HubBuilder, HubConfig};

use super::allowed::AllowList;
use crate::args::NodeArgs;
use crate::failure::Outcome;

pub(crate) fn act_as_helper() -> Option<ExitCode> {
    None
}

pub(crate) struct Programs(AllowList);

impl Programs {
    pub(crate) fn new(allowed: AllowList, args: &NodeArgs, hubs: &[HubConfig]) -> Outcome<Self> {
        args.job.iter().try_for_each(|job| job.check(hubs)).map(|()| Self(allowed))
    }

    pub(crate) fn allowed(&self) -> &AllowList {
        &self.0
    }

    pub(crate) fn register(&self, hub: HubBuilder) -> HubBuilder {
        hub
    }

    pub(crate) async fn offer(&self, _: &Hub) -> Outcome {
        Ok(())
    }
}
