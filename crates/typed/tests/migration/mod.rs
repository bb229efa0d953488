//! Children that move, with their state and belongings.

mod awaited_timers;
mod belongings;
mod busy_children;
mod crossings;
mod defer_move;
mod handover;
mod moments;
mod moving_mailboxes;
mod outages;
mod running_work;
mod survival;
mod timers_left_behind;
