//! A simulated power switch, and the supervisor that restarts the store after an outage.
//!
//! The switch is a separate process, so it works while the store is paused. It sends SIGKILL and
//! does not discard unsynced data. It has no authentication, since test networks are private.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use crate::{Config, Reply, Request};

/// The time allowed for a killed process to exit.
const KILL_LIMIT: Duration = Duration::from_millis(400);
/// The interval at which the switch checks for teardown.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the store as a child and restarts it after each kill. Returns when it exits by itself.
pub(crate) async fn supervise(config: &Config) -> io::Result<ExitStatus> {
    loop {
        let mut store = Command::new(std::env::current_exe()?)
            .args(without_supervisor(std::env::args_os().skip(1)))
            .kill_on_drop(true)
            .spawn()?;
        let pid = store.id().ok_or_else(|| io::Error::other("it ended at once"))?;
        std::fs::write(pid_file(config), format!("{pid} {}", start_ticks(pid).unwrap_or(0)))?;
        let status = store.wait().await?;
        if status.code().is_some() {
            return Ok(status);
        }
        sleep(Duration::from_millis(config.outage_ms)).await;
    }
}

/// Returns the child's command line: the same, without the supervisor role.
fn without_supervisor(args: impl Iterator<Item = OsString>) -> Vec<OsString> {
    args.map(|arg| match arg.to_str() {
        Some(roles) if roles.split(',').any(|role| role == "supervisor") => {
            let kept: Vec<&str> = roles.split(',').filter(|role| *role != "supervisor").collect();
            kept.join(",").into()
        }
        _ => arg,
    })
    .collect()
}

fn pid_file(config: &Config) -> PathBuf {
    config.data.join("store.pid")
}

/// Resolves when teardown has emptied the data directory.
pub(crate) async fn wait_for_teardown(config: &Config) -> io::Result<()> {
    let mark = config.data.join("power.mark");
    std::fs::write(&mark, "")?;
    while mark.exists() {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Answers the observer.
pub(crate) async fn handle(config: &Config, request: Request) -> io::Result<Reply> {
    if !matches!(request, Request::PowerOff) {
        return Ok(Reply::fail("not a request to a power switch"));
    }
    let Some(pid) = running(&pid_file(config))? else { return Ok(off(config)) };
    let raw = i32::try_from(pid).map_err(io::Error::other)?;
    writeln!(io::stderr(), "powering off {}", config.name)?;
    kill(Pid::from_raw(raw), Signal::SIGKILL)?;
    let deadline = Instant::now() + KILL_LIMIT;
    while running(&pid_file(config))? == Some(pid) {
        if Instant::now() > deadline {
            return Ok(Reply::fail(format!("process {pid} is still there")));
        }
        sleep(Duration::from_millis(5)).await;
    }
    Ok(off(config))
}

fn off(config: &Config) -> Reply {
    Reply::Ok { value: serde_json::Value::Null, node: config.name.clone(), token: 0 }
}

/// Returns the recorded pid, if that process is still alive.
fn running(pid_file: &Path) -> io::Result<Option<u32>> {
    let text = std::fs::read_to_string(pid_file)?;
    let recorded = text
        .split_once(' ')
        .and_then(|(pid, ticks)| Some((pid.parse::<u32>().ok()?, ticks.parse::<u64>().ok()?)));
    let (pid, ticks) = recorded.ok_or_else(|| io::Error::other("no pid was recorded"))?;
    Ok((start_ticks(pid) == Some(ticks)).then_some(pid))
}

/// Returns the start time of a live process, in ticks since boot.
fn start_ticks(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = after_name.split(' ').collect();
    let alive = !matches!(*fields.first()?, "Z" | "X" | "x");
    fields.get(19)?.parse().ok().filter(|_| alive)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_child_loses_only_the_supervisor_role() {
        let args = ["--role", "supervisor,node", "--name", "n1"].map(OsString::from);
        assert_eq!(without_supervisor(args.into_iter()), ["--role", "node", "--name", "n1"]);
    }
}
