//! Carries the outputs of several commands, which may be any bytes, in the output of one script.

use regex::bytes::Regex;

/// A random delimiter, which no log contains.
pub(super) struct Sections(Regex);

impl Sections {
    pub(super) fn new() -> Self {
        let delimiter = format!("{:016x}", crate::plan::random_seed());
        Self(Regex::new(&format!("section-{delimiter}")).expect("the delimiter is a literal"))
    }

    /// Completes a script that calls the shell function `section` after each section.
    pub(super) fn script(&self, body: &str) -> String {
        format!("section() {{ printf {}; }}\n{body}", self.0.as_str())
    }

    /// Splits the script's output into its sections.
    pub(super) fn split<'a>(&self, output: &'a [u8]) -> Vec<&'a [u8]> {
        let mut sections: Vec<_> = self.0.split(output).collect();
        sections.pop();
        sections
    }
}
