//! Stores that an orchestrator runs. The tests that start Kubernetes or an engine belong to `.ci/soak`.

mod engine;
mod faults;
mod lab;
mod operator;
mod ownership;
mod patroni;
mod plans;
mod processes;
