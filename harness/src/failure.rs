//! The error type of this crate: a message and the exit code that classifies it.

use std::fmt;

use crate::exit;

/// An error that ends a command: a message for the user, and a [code](Self::code) that classifies it.
#[derive(Debug)]
pub struct Failure {
    code: u8,
    error: anyhow::Error,
}

impl Failure {
    /// Invalid flags, configuration or input.
    pub(crate) fn usage(error: impl Into<anyhow::Error>) -> Self {
        Self { code: exit::USAGE, error: error.into() }
    }

    /// A failure of the lab, a node, a package or the local machine.
    pub(crate) fn infrastructure(error: impl Into<anyhow::Error>) -> Self {
        Self { code: exit::INFRASTRUCTURE, error: error.into() }
    }

    /// A name that matches nothing.
    pub(crate) fn nothing_selected(error: impl Into<anyhow::Error>) -> Self {
        Self { code: exit::NOTHING_SELECTED, error: error.into() }
    }

    /// A bug in deposed.
    pub(crate) fn bug(error: impl Into<anyhow::Error>) -> Self {
        Self { code: exit::BUG, error: error.into() }
    }

    /// A failure that another process has had.
    pub(crate) fn with_code(code: u8, message: &str) -> Self {
        Self { code, error: anyhow::anyhow!("{message}") }
    }

    /// The exit code, one of the constants in [`exit`].
    pub const fn code(&self) -> u8 {
        self.code
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Many errors already include their source in their own message.
        let mut message = self.error.to_string();
        for cause in self.error.chain().skip(1).map(ToString::to_string) {
            if !message.contains(&cause) {
                message = format!("{message}: {cause}");
            }
        }
        f.write_str(&message)
    }
}

impl std::error::Error for Failure {}
