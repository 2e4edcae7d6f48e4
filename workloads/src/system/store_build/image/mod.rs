//! A build of the store that is an OCI image: `image` in a service, or `--store-image`.
//!
//! `reference` parses its name, `pull` copies it into the controller's cache with skopeo, `manifest`
//! reads it there, and `deploy` has the agent unpack it on a node.

mod deploy;
mod manifest;
mod pull;
mod reference;

pub(in crate::system) use deploy::{deploy, layers_dir};
pub use manifest::ImageConfig;
pub use pull::pull_image;
pub use reference::ImageReference;

/// Returns whether `text` is a SHA-256 in hexadecimal, and so is safe as a file name.
fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
