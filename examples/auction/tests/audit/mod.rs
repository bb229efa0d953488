//! What each agent's diary must show after planned moves.

use std::time::Duration;

use auction::{Diary, News};
use process_hub::EndReason;

/// Whether the watch has reported, and the subscription has ended.
pub fn is_complete(diary: &Diary) -> bool {
    !diary.ends.is_empty() && diary.news.last() == Some(&None)
}

/// Checks the diary of `agent`, and returns how late the lot has closed.
pub fn check(agent: &str, diary: &Diary) -> Duration {
    assert_eq!(diary.ends, [EndReason::Finished], "the watch of {agent}");
    let end = diary.news.iter().rposition(Option::is_some).unwrap_or(0);
    let [None, bids @ .., Some(News::Closed { winner, due, at })] = &diary.news[..=end] else {
        panic!("{agent} has missed the close: its last news is {:?}", diary.news[end]);
    };

    let bids = bids.iter().map(|news| match news {
        Some(News::Bid(bid)) => bid,
        other => panic!("{agent} has seen a gap or a second close: {other:?}"),
    });
    let own: Vec<_> = bids.filter(|bid| bid.agent.as_str() == agent).map(|bid| bid.amount).collect();
    assert!(
        own.iter().copied().eq(1..=diary.offered),
        "{agent} has bid up to {}, and the lot took {own:?}",
        diary.offered
    );

    assert!(
        diary.offered > 0 && winner.as_ref().is_some_and(|bid| bid.amount >= diary.offered),
        "{winner:?} has won"
    );

    // The wall clock counts whole milliseconds.
    (*at + Duration::from_millis(2))
        .duration_since(*due)
        .expect("the lot has closed early")
}
