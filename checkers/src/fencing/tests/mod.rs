//! Tests of the fencing checker: known cases, a brute-force oracle, false witnesses for the
//! verifier, and a simulated system with deliberate mistakes.

use deposed_history::History;

mod cases;
mod oracle;
mod random;
mod script;
mod simulated;
mod systems;
mod tampered;
mod witnesses;

/// Formats a history as JSON Lines.
fn text(history: &History) -> String {
    let mut bytes = Vec::new();
    deposed_history::jsonl::write(&mut bytes, history).unwrap();
    String::from_utf8(bytes).unwrap()
}
