//! SVG diagrams. Colors come from a style sheet, so they follow the page's light or dark theme.

pub(crate) mod canvas;
pub(crate) mod cluster;
mod frame;
pub(crate) mod machines;
pub(crate) mod performance;
pub(crate) mod timeline;
pub(crate) mod witness;
