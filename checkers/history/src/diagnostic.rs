//! Errors and warnings about history files.

use std::fmt;
use std::io;

/// A line and a column in characters, both from 1.
pub(crate) type Location = (u64, u64);

/// The number of diagnostics kept in full. The rest are only counted.
const LISTED_MAX: usize = 20;

/// The maximum displayed length of a message, which may quote the file.
const TEXT_MAX: usize = 400;

/// One error or warning, with its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// The line, from 1; 0 if the history did not come from a file.
    pub line: u64,
    /// The column in characters, from 1; `None` if the whole line is meant.
    pub column: Option<u64>,
    /// A description of the problem.
    pub message: String,
    /// A suggested fix; may be empty.
    pub hint: String,
}

impl Diagnostic {
    pub(crate) fn at_line(line: u64, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { line, column: None, message: message.into(), hint: hint.into() }
    }

    pub(crate) fn at(
        (line, column): Location,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self { column: Some(column), ..Self::at_line(line, message, hint) }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.line, self.column) {
            (0, _) => {}
            (line, None) => write!(f, "line {line}: ")?,
            (line, Some(column)) => write!(f, "line {line}, column {column}: ")?,
        }
        write!(f, "{:.TEXT_MAX$}", self.message)?;
        if self.message.chars().nth(TEXT_MAX).is_some() {
            f.write_str("…")?;
        }
        if !self.hint.is_empty() {
            write!(f, "; {}", self.hint)?;
        }
        Ok(())
    }
}

/// The first 20 diagnostics in file order, and the total count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diagnostics {
    listed: Vec<Diagnostic>,
    count: u64,
}

impl Diagnostics {
    pub(crate) fn push(&mut self, diagnostic: Diagnostic) {
        self.count += 1;
        let location = |diagnostic: &Diagnostic| (diagnostic.line, diagnostic.column);
        let at = self.listed.partition_point(|other| location(other) <= location(&diagnostic));
        self.listed.insert(at, diagnostic);
        self.listed.truncate(LISTED_MAX);
    }

    pub(crate) fn extend(&mut self, others: Self) {
        self.count += others.count - others.listed.len() as u64;
        others.listed.into_iter().for_each(|diagnostic| self.push(diagnostic));
    }

    /// The diagnostics that were kept.
    pub fn listed(&self) -> &[Diagnostic] {
        &self.listed
    }

    /// The total number of diagnostics, including those not kept.
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// Whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, diagnostic) in self.listed.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{diagnostic}")?;
        }
        match self.count - self.listed.len() as u64 {
            0 => Ok(()),
            more => write!(f, "\n... and {more} more"),
        }
    }
}

/// An error from reading a history. The caller adds the path.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Reading or decompression failed.
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The contents are not a well-formed history.
    #[error("{0}")]
    Malformed(Diagnostics),
}

impl From<Diagnostic> for ReadError {
    fn from(diagnostic: Diagnostic) -> Self {
        let mut diagnostics = Diagnostics::default();
        diagnostics.push(diagnostic);
        Self::Malformed(diagnostics)
    }
}
