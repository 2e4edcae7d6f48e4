//! Tests of all models through the public API.

mod client_conventions;
mod degenerate;
mod documentation;
mod malformed;
mod own_model;
mod waivers;
