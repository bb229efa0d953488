//! The names of instances: invariant PID of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::Effect;
use process_hub_core::id::{Pid, Token};

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;

/// PID: no pid and no token is ever used for two instances.
#[derive(Debug, Default)]
pub(super) struct UniquePids {
    pids: BTreeSet<Pid>,
    tokens: BTreeMap<Token, Pid>,
}

impl Oracle for UniquePids {
    fn id(&self) -> &'static str {
        "PID"
    }

    fn wants(&self) -> u32 {
        kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let (host, spec, pid, token) = match *seen {
            Seen::Effect { host, effect: Effect::Start { spec, pid, token, .. } } => (host, spec, pid, token),
            Seen::Effect { host, effect: Effect::SetRole { id, sequence, token, .. } } => {
                let Some(instance) = truth.instance(host, *sequence) else { return };
                let holder = self.tokens.entry(token.clone()).or_insert_with(|| instance.pid.clone());
                if *holder != instance.pid {
                    verdict.fails(Some(host), Some(id), format!("token {token} of {holder} is used twice"));
                }
                return;
            }
            _ => return,
        };

        verdict.check(self.pids.insert(pid.clone()), host, &spec.id, || format!("pid {pid} is used twice"));
        if self.tokens.insert(token.clone(), pid.clone()).is_some() {
            verdict.fails(Some(host), Some(&spec.id), format!("token {token} is used twice"));
        }
    }
}
