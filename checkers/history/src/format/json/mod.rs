//! JSON Lines, deposed's own format: a header line, then one event per line.
//!
//! ```json
//! {"schema":1,"plan":"2c9f","workload":"register","keyed":true}
//! {"index":0,"time":1042,"process":3,"type":"invoke","f":"read","value":[7,null],"node":"n1"}
//! ```
//!
//! The same objects are read as one array from elle-cli. JSON has fewer types than EDN:
//! sets become arrays; keywords, symbols, map keys and non-finite floats become strings.

mod parse;
mod write;

pub(super) use parse::JsonParser;
pub use write::{write, write_header, write_op};
