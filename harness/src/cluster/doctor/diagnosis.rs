//! The results of `deposed doctor`, and their rendering as text.

use std::sync::Arc;

use deposed_core::Node;

/// The severity of a diagnosis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// The check passed.
    Ok,
    /// A run is possible, with limitations.
    Warn,
    /// A run would be refused or would fail.
    Fail,
}

/// The result of one check on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnosis {
    /// The node's name.
    pub node: Arc<str>,
    /// The name of the check, such as `reach` or `faults`.
    pub check: &'static str,
    /// The severity.
    pub state: Severity,
    /// The observation.
    pub message: String,
    /// The cause or a suggested fix. Empty if the message says it all.
    pub fix: String,
}

impl Diagnosis {
    pub(super) fn ok(node: &Node, check: &'static str, message: impl Into<String>) -> Self {
        Self {
            node: node.name.clone(),
            check,
            state: Severity::Ok,
            message: message.into(),
            fix: String::new(),
        }
    }

    pub(super) fn warn(self, fix: impl Into<String>) -> Self {
        Self { state: Severity::Warn, fix: fix.into(), ..self }
    }

    pub(super) fn fail(self, fix: impl Into<String>) -> Self {
        Self { state: Severity::Fail, fix: fix.into(), ..self }
    }
}

/// Renders diagnoses as an aligned table that ends with the totals.
pub fn render(diagnoses: &[Diagnosis]) -> String {
    let width = diagnoses.iter().map(|diagnosis| diagnosis.node.len()).max().unwrap_or(0);
    let mut text = String::new();
    let mut counts = [0; 3];
    for Diagnosis { node, check, state, message, fix } in diagnoses {
        counts[*state as usize] += 1;
        let head =
            format!("{node:width$}  {:4}  {check:9}  ", ["ok", "warn", "FAIL"][*state as usize]);
        text += &format!("{head}{message}\n");
        if !fix.is_empty() {
            text += &format!("{}-> {fix}\n", " ".repeat(head.len()));
        }
    }
    let [ok, warn, fail] = counts;
    text + &format!("{ok} ok, {warn} with warnings, {fail} failed\n")
}
