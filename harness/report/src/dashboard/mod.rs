//! Reports on suites: the HTML dashboard, summaries, and the formats for CI. Each words a
//! [`Triage`](deposed_analysis::nightly::Triage), and decides nothing.

mod html;
mod junit;
mod message;
mod metrics;
mod summary;
#[cfg(test)]
mod tests;
mod trends;
mod wording;

pub use html::{HEARTBEAT, dashboard};
pub use junit::junit;
pub use message::{notifications, problem_notification};
pub use metrics::metrics;
pub use summary::{markdown, terminal, text_table};
