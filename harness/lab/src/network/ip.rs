//! Link and address configuration through ip(8).

use std::io::Write;
use std::process::{Command, Stdio};

use crate::error::{Context, LabError};
use crate::packages::program;

/// Runs the lines as `ip -batch` in this thread's network namespace. Stops at the first that fails.
pub(crate) fn batch(lines: &[String]) -> Result<(), LabError> {
    let mut child = Command::new(program("ip")?)
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("run ip")?;
    if let Some(mut stdin) = child.stdin.take() {
        // If ip has exited, its status is more informative than the broken pipe.
        let _ = stdin.write_all((lines.join("\n") + "\n").as_bytes());
    }
    let output = child.wait_with_output().context("wait for ip")?;
    if output.status.success() {
        return Ok(());
    }
    let error = LabError::command(&lines.join("; "), &output.stderr);
    if error.to_string().contains("Unknown device type") {
        let fix = "load the modules (`modprobe bridge veth`) or use a kernel that has them";
        return Err(LabError::kernel("make bridges and veth pairs", fix, error));
    }
    Err(error)
}
