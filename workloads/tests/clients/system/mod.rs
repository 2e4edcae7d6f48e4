//! Tests of `system.toml` with services that are a few lines of shell. They need root.

mod builds;
mod containers;
mod fixture;
mod images;
mod loading;
mod ownership;
mod services;
