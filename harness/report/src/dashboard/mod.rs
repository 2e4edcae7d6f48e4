//! Reports on suites: the HTML dashboard, summaries, and the formats for CI. Each words a
//! [`Triage`](deposed_analysis::nightly::Triage), and decides nothing.

mod html;
mod integrations;
mod summary;
#[cfg(test)]
mod tests;
mod wording;

pub use html::{HEARTBEAT, dashboard};
pub use integrations::{junit, metrics, notification, problem_notification};
pub use summary::{markdown, terminal, text_table};
