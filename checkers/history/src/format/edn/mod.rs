//! EDN as Jepsen, Knossos and Elle write it: a stream of maps, or one list of maps.
//!
//! The parser is our own because Jepsen's files hold Clojure forms that are not EDN, and because
//! the EDN crates read only about 20 MB/s.

mod parse;
mod write;

pub(super) use parse::EdnParser;
pub use write::{write, write_op};

/// Prefix of the comment that holds the [`Header`](crate::Header) as JSON.
pub(super) const HEADER_COMMENT: &str = ";; deposed-history ";

/// Comment that marks a file whose keywords were strings in the original history.
pub(super) const KEYWORDS_ARE_TEXT: &str = ";; deposed-keywords-are-text";

/// Tag for a keyword that is not a valid EDN token: `#deposed/keyword "two words"`.
const KEYWORD_TAG: &str = "deposed/keyword";
