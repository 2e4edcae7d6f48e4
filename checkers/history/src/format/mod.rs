//! History file formats: JSON (deposed and elle-cli), EDN (Jepsen, Knossos, Porcupine) and Jepsen
//! logs.

mod assembly;
mod block;
mod detect;
mod edn;
mod event;
pub mod json;
mod layout;
mod log;
mod reader;
mod stream;

pub use assembly::Loaded;
pub use layout::{Format, UnknownFormat};
pub use reader::{ReadOptions, read, read_str};
