//! SSH user authentication: configured keys, the agent, default keys, and then the password.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ssh2::{ErrorCode, KeyboardInteractivePrompt, Prompt, Session};

use super::error::ConnectError;
use crate::cluster::inventory::SshHost;

/// Logs the session in. The error lists everything that was tried.
pub(super) fn login(session: &Session, spec: &SshHost) -> Result<(), ConnectError> {
    let offered = session.auth_methods(&spec.user)?.to_owned();
    if session.authenticated() {
        return Ok(());
    }
    let offers = |method: &str| offered.split(',').any(|word| word == method);
    let mut attempts = Attempts { session, spec, tried: Vec::new() };
    let authenticated = offers("publickey")
        && (attempts.keys(&spec.keys, true)?
            || attempts.agent()?
            || attempts.keys(&spec.fallback_keys, false)?);
    if authenticated || attempts.password(offers("password"), offers("keyboard-interactive"))? {
        return Ok(());
    }
    if attempts.tried.len() > 1 && session.auth_methods(&spec.user).is_err() {
        return Err(attempts.hung_up(""));
    }
    let tried = if attempts.tried.is_empty() {
        "there was nothing to try: no key, no agent, no password".to_owned()
    } else {
        format!("tried {}", attempts.tried.join("; "))
    };
    Err(ConnectError::Permanent(format!(
        "{} could not log in: {tried}. The server accepts {offered}. Name the right key (`key`) or user \
         (`user`), or add the public key to ~{}/.ssh/authorized_keys on the node",
        spec.user, spec.user
    )))
}

struct Attempts<'a> {
    session: &'a Session,
    spec: &'a SshHost,
    tried: Vec<String>,
}

impl Attempts<'_> {
    /// Tries private keys, each with its certificates first. Unreadable files are reported only if
    /// `named`.
    fn keys(&mut self, files: &[PathBuf], named: bool) -> Result<bool, ConnectError> {
        for file in files {
            let what = format!("key {}", file.display());
            let text = match std::fs::read_to_string(file) {
                Ok(text) => text,
                Err(error) if named => {
                    self.tried.push(format!("{what} (cannot be read: {error})"));
                    continue;
                }
                Err(_) => continue,
            };
            let passphrase = self.spec.key_passphrase.as_ref().filter(|_| is_encrypted(&text));
            if is_encrypted(&text) && passphrase.is_none() {
                self.tried.push(format!("{what} (is encrypted: set `key_passphrase`)"));
                continue;
            }

            let wrong_file = if passphrase.is_some() {
                "cannot be decrypted: the passphrase is wrong"
            } else {
                "is not a private key that can be used"
            };
            let beside = format!("{}-cert.pub", file.display()).into();
            let certificates = self.spec.certificates.iter().chain([&beside]).filter_map(|file| {
                let label = format!("{what} with certificate {}", file.display());
                Some((label, Some(std::fs::read_to_string(file).ok()?)))
            });
            for (label, certificate) in certificates.chain([(what.clone(), None)]) {
                let result = self.session.userauth_pubkey_memory(
                    &self.spec.user,
                    certificate.as_deref(),
                    &text,
                    passphrase.map(|secret| secret.expose()),
                );
                if self.record(&label, result, wrong_file)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Tries every identity of the agent. Those of the configured keys come first, since a server allows few attempts.
    fn agent(&mut self) -> Result<bool, ConnectError> {
        let Some(socket) = &self.spec.agent else { return Ok(false) };
        let identities = || -> Result<_, ssh2::Error> {
            let mut agent = self.session.agent()?;
            agent.set_identity_path(socket)?;
            agent.connect()?;
            agent.list_identities()?;
            let identities = agent.identities()?;
            Ok((agent, identities))
        };
        let (agent, mut identities) = match identities() {
            Ok(agent) => agent,
            Err(error) => {
                self.tried.push(format!("agent {} ({})", socket.display(), error.message()));
                return Ok(false);
            }
        };
        identities.sort_by_cached_key(|identity| {
            !self.spec.keys.iter().any(|file| has_public_key(file, identity.blob()))
        });
        for identity in &identities {
            let what = format!("agent's {}", identity.comment());
            let result = agent.userauth(&self.spec.user, identity);
            if self.record(&what, result, "ssh-agent refused to sign")? {
                return Ok(true);
            }
        }
        if identities.is_empty() {
            self.tried.push(format!("agent {} (it is empty)", socket.display()));
        }
        Ok(false)
    }

    /// Tries the password and keyboard-interactive methods, where offered.
    fn password(&mut self, plainly: bool, interactively: bool) -> Result<bool, ConnectError> {
        let Some(password) = &self.spec.password else { return Ok(false) };
        let user = &self.spec.user;
        let password = password.expose();
        if plainly && self.record("password", self.session.userauth_password(user, password), "")? {
            return Ok(true);
        }
        if !interactively {
            return Ok(false);
        }
        let result =
            self.session.userauth_keyboard_interactive(user, &mut PasswordResponder(password));
        self.record("password (keyboard-interactive)", result, "")
    }

    /// Records an attempt and returns whether it succeeded. Fails if the connection is gone.
    fn record(
        &mut self,
        what: &str,
        result: Result<(), ssh2::Error>,
        wrong_file: &str,
    ) -> Result<bool, ConnectError> {
        let Err(error) = result else { return Ok(self.session.authenticated()) };
        match error.code() {
            ErrorCode::Session(-18 | -19) => self.tried.push(format!("{what} (refused)")),
            ErrorCode::Session(-16) => self.tried.push(format!("{what} ({wrong_file})")),
            ErrorCode::Session(-7 | -13 | -43) => return Err(self.hung_up(what)),
            ErrorCode::Session(-9 | -30) => return Err(ConnectError::TimedOut),
            _ => self.tried.push(format!("{what} ({})", error.message())),
        }
        Ok(false)
    }

    fn hung_up(&self, during: &str) -> ConnectError {
        let tried = self.tried.join("; ");
        ConnectError::Permanent(format!(
            "the server hung up during login: tried {tried}; {during}. It may allow few attempts \
             (MaxAuthTries): name the one right `key`"
        ))
    }
}

/// Returns whether a key's file, or the `.pub` beside it, has a public key. `OpenSSH`'s own format has that in
/// the clear even if the private key is encrypted.
fn has_public_key(file: &Path, blob: &[u8]) -> bool {
    [file.to_owned(), file.with_added_extension("pub")].iter().any(|file| {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let is_in_private_key = decode_armor(&text)
            .is_some_and(|key| key.windows(blob.len().max(1)).any(|part| part == blob));
        is_in_private_key || text.contains(&STANDARD.encode(blob))
    })
}

/// Decodes the Base64 between the first and the last line of a private key.
fn decode_armor(text: &str) -> Option<Vec<u8>> {
    let body: String = text.lines().filter(|line| !line.starts_with("-----")).collect();
    STANDARD.decode(body).ok()
}

/// Whether a private key needs a passphrase: `OpenSSH`'s own format names its cipher up front, and
/// the older ones say ENCRYPTED.
fn is_encrypted(text: &str) -> bool {
    const MAGIC: &[u8] = b"openssh-key-v1\0";
    const NONE: &[u8] = b"\0\0\0\x04none";
    match decode_armor(text) {
        Some(blob) if blob.starts_with(MAGIC) => !blob[MAGIC.len()..].starts_with(NONE),
        _ => text.contains("ENCRYPTED"),
    }
}

/// Answers every hidden prompt with the password, and leaves visible ones empty.
struct PasswordResponder<'a>(&'a str);

impl KeyboardInteractivePrompt for PasswordResponder<'_> {
    fn prompt(&mut self, _: &str, _: &str, prompts: &[Prompt<'_>]) -> Vec<String> {
        let answer = |prompt: &Prompt<'_>| if prompt.echo { "" } else { self.0 };
        prompts.iter().map(|prompt| answer(prompt).to_owned()).collect()
    }
}
