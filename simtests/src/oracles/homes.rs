//! Checks that no placement decision is pending after convergence: invariant L11 of `simtests/README.md`.

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;

/// L11: after convergence, a child's home (the member that decides where it runs) has no order left to issue to run,
/// move or end a copy. A remaining order means that a decision was missed.
#[derive(Debug)]
pub(super) struct SameDecisions;

impl Oracle for SameDecisions {
    fn id(&self) -> &'static str {
        "L11"
    }

    fn wants(&self) -> u32 {
        kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        if !matches!(seen, Seen::Converged) {
            return;
        }
        for (host, census) in &truth.census {
            for (id, grants) in &census.decides {
                verdict.check(grants.is_empty(), *host, id, || {
                    let row = census.rows.iter().find(|(other, ..)| other == id);
                    format!("its home would grant {grants:?}; known is {row:?}, and of nodes {:?}", census.steering)
                });
            }
        }
    }
}
