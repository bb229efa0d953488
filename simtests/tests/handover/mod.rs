//! Children that move, and their states.

mod backlogs;
mod budget;
mod full_mailboxes;
mod heals;
mod locks;
mod mail;
mod migration;
mod moves;
mod outages;
