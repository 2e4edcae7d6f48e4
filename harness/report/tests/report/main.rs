//! Tests of reports on scripted histories, with the real checkers and a real browser.
#![allow(clippy::unwrap_used)]

mod browser;
mod chromium;
mod circumstances;
mod content;
mod dashboard;
mod diagnosis;
mod figures;
mod journal;
mod samples;
mod scorecard;
