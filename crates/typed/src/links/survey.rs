//! Dials the [indirect](process_hub_core::__private::Survey) addresses again and again, to find the other nodes behind a load balancer.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::driver::SearchEvent;
use process_hub_core::id::Addr;
use tracing::Instrument;

use crate::links::Dialled;
use crate::links::accept::Links;
use crate::links::dial::{NoLinkReason, open};
use crate::links::transport::Transport;
use crate::runtime::Runtime;
use crate::runtime::wait::within;

/// The mean pause between dials while the node is not ready. The core forgets a rejection after 20 s, so a node that
/// mostly reaches itself needs many dials in that time.
const PAUSE_UNREADY: Duration = Duration::from_secs(1);

/// Links to each node that answers at an indirect address. Never returns: groups of nodes that have formed apart must
/// find each other too.
pub(crate) async fn survey<R: Runtime, T: Transport>(links: &Arc<Links<R, T>>) {
    links.survey_wakeup.notified().await;
    loop {
        let is_running = links.survey().is_running();
        links.report(SearchEvent::Survey { is_running }).await;

        let usual = if links.is_ready() { links.search_period() } else { PAUSE_UNREADY };
        let pause = links.survey().pause(usual, links.runtime.random_u64());
        let is_woken = within(&links.runtime, pause, links.survey_wakeup.notified()).await.is_some();
        if is_woken {
            continue;
        }

        let next = links.survey().next_dial();
        if let Some((seed, at)) = next {
            visit(links, seed, at).await;
            links.survey().dialled();
        }
    }
}

async fn visit<R: Runtime, T: Transport>(links: &Arc<Links<R, T>>, seed: Addr, at: Addr) {
    let opened = open(links, &seed, &at).await;
    match opened {
        Ok((stream, proved)) if !links.addresses.is_linked(&proved.peer.member) => {
            let own = links.clone();
            let link = async move {
                own.offer_and_run(stream, proved, Some(Dialled { requested: seed, reached: at }))
                    .await
            };
            links.runtime.spawn(link.in_current_span());
        }
        // The core drops a rejection once its address gives another answer, but here that may come from another node.
        Err(NoLinkReason::Rejected) => {
            links
                .report(SearchEvent::Rejected { seed, at: Addr::new(format!("a node behind {at}")) })
                .await;
        }
        _ => {}
    }
}
