//! Uploads as a series of idempotent commands, which works under sudo and survives
//! reconnects.

use std::time::Duration;

use deposed_core::{Command, Output, Remote, RemoteError, quote};
use rand::RngExt;

const CHUNK_BYTES: usize = 4 << 20;
/// The timeout per chunk, which allows for links as slow as 70 kB/s.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a temporary file, renames it into place and syncs it, so that it survives a power-off.
pub(super) async fn upload(
    remote: &dyn Remote,
    bytes: &[u8],
    to: &str,
    mode: u32,
) -> Result<(), RemoteError> {
    let path = quote(to);
    let part = quote(&format!("{to}.{:016x}.part", rand::rng().random::<u64>()));
    let open = format!("mkdir -p -- \"$(dirname -- {path})\" && umask 077");
    // This may run twice, in which case the file has already been renamed.
    let close = format!(
        "[ ! -e {part} ] || {{ chmod {mode:o} {part} && mv -fT -- {part} {path}; }} && \
         [ \"$(wc -c <{path})\" = {} ] && sync -- {path} \"$(dirname -- {path})\"",
        bytes.len()
    );
    let step = async |script: String, stdin: &[u8]| {
        let command = Command::new(script).stdin(stdin).deadline(CHUNK_TIMEOUT).idempotent();
        checked(remote, to, remote.exec(command).await?)
    };
    if bytes.len() <= CHUNK_BYTES {
        return step(format!("{open} && cat >{part} && {close}"), bytes).await.map(drop);
    }
    let result = async {
        for (number, chunk) in bytes.chunks(CHUNK_BYTES).enumerate() {
            let seek = number * CHUNK_BYTES;
            let write = format!("dd of={part} bs=1M oflag=seek_bytes seek={seek} conv=notrunc");
            step(format!("{open} && {write} status=none"), chunk).await?;
        }
        step(close, &[]).await
    };
    let result = result.await;
    if result.is_err() {
        let _ = remote.exec(Command::new(format!("rm -f -- {part}")).idempotent()).await;
    }
    result.map(drop)
}

fn checked(remote: &dyn Remote, path: &str, output: Output) -> Result<Output, RemoteError> {
    if output.success() {
        return Ok(output);
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(RemoteError::Transfer {
        node: remote.node().name.to_string(),
        action: "upload",
        path: path.to_owned(),
        reason: if message.is_empty() { "the file is incomplete".to_owned() } else { message },
    })
}
