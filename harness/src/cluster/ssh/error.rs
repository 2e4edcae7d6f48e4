//! Classification of connection failures.

use std::io;

use ssh2::ErrorCode;

/// A failure to connect or log in. No command has run.
#[derive(Debug)]
pub(super) enum ConnectError {
    /// A failure worth retrying at once, as when a server throttles logins.
    Transient(String),
    Permanent(String),
    TimedOut,
}

impl ConnectError {
    /// Prefixes the message, keeping the classification.
    pub(super) fn context(mut self, context: &str) -> Self {
        if let Self::Transient(text) | Self::Permanent(text) = &mut self {
            *text = format!("{context}: {text}");
        }
        self
    }
}

impl From<ssh2::Error> for ConnectError {
    fn from(error: ssh2::Error) -> Self {
        match error.code() {
            // LIBSSH2_ERROR_TIMEOUT and SOCKET_TIMEOUT.
            ErrorCode::Session(-9 | -30) => Self::TimedOut,
            // BANNER_RECV, SOCKET_SEND, SOCKET_DISCONNECT and SOCKET_RECV: symptoms of MaxStartups.
            ErrorCode::Session(-2 | -7 | -13 | -43) => Self::Transient(error.message().to_owned()),
            // KEX_FAILURE.
            ErrorCode::Session(-5) => Self::Permanent(format!(
                "{}; the server may offer no algorithm that libssh2 has, such as only a post-quantum key exchange: add \
                 curve25519-sha256 to KexAlgorithms in its sshd_config",
                error.message()
            )),
            _ => Self::Permanent(error.message().to_owned()),
        }
    }
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // A socket's own timeout is `WouldBlock`.
            io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => Self::TimedOut,
            _ => Self::Permanent(error.to_string()),
        }
    }
}
