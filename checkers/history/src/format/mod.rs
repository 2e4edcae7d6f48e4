//! History file formats: JSON (deposed and elle-cli), EDN (Jepsen, Knossos, Porcupine) and Jepsen
//! logs.

mod block;
mod detect;
pub mod edn;
mod event;
pub mod json;
mod log;
mod reader;
mod stream;

pub use detect::{Format, UnknownFormat};
pub use reader::{Loaded, ReadOptions, read, read_str};
