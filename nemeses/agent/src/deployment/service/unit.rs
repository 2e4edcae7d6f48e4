//! Control of an existing systemd unit, which was active when the run began and is left active.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::Service;
use super::members::Location;
use super::status::{ExitStatus, RecordedExit};
use crate::sys::files;
use crate::sys::machine::cgroup_mount;
use crate::sys::tool::Tool;
use crate::{AgentError, Process, Result};

/// The time for which a start waits for the unit's first process.
const START_TIME: Duration = Duration::from_secs(10);
const START_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The beginning of the last line of `journalctl --show-cursor`.
const CURSOR: &str = "-- cursor: ";

/// The unit of a service.
pub(super) struct Unit<'a> {
    pub(super) name: &'a str,
    pub(super) service: &'a Service,
}

/// Returns the file that keeps a unit from restarting. Below `/run`, it cannot outlive a reboot.
fn restart_override(unit: &str) -> PathBuf {
    format!("/run/systemd/system/{unit}.d/zz-deposed.conf").into()
}

fn systemctl(arguments: &[&str]) -> Result<String> {
    Tool::new("systemctl").args(arguments).run()
}

/// Returns the reason why deposed cannot attach to a unit.
pub(in crate::deployment) fn check(unit: &str) -> std::result::Result<(), String> {
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(format!("cannot attach to {unit}: systemd is not running"));
    }
    if cgroup_mount("name=systemd").is_none() {
        return Err(format!("cannot attach to {unit}: cgroups are not mounted"));
    }
    let properties =
        systemctl(&["show", "-p", "ActiveState", unit]).map_err(|error| error.to_string())?;
    let state = property(&properties, "ActiveState");
    // With the override in place, an interrupted run has stopped the unit, and the setup starts it.
    if matches!(state, "active" | "reloading") || restart_override(unit).exists() {
        return Ok(());
    }
    Err(format!("cannot attach to {unit}, which is {state}: check its name, and start it"))
}

/// Finds a value in the output of `systemctl show`.
fn property<'a>(properties: &'a str, name: &str) -> &'a str {
    properties
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
        .unwrap_or_default()
}

impl Unit<'_> {
    pub(super) fn locate(&self) -> Result<Location> {
        let properties = systemctl(&["show", "-p", "MainPID", "-p", "ControlGroup", self.name])?;
        let main = property(&properties, "MainPID").parse().ok().and_then(Process::of);
        // An inactive unit has an empty path, which must not be taken for the root cgroup.
        let path = property(&properties, "ControlGroup").trim_start_matches('/');
        let mount = cgroup_mount("name=systemd").filter(|_| !path.is_empty());
        Ok(Location { main, cgroup: mount.map(|mount| mount.join(path)), marker: None })
    }

    /// Keeps systemd from restarting the unit. `systemctl stop` would shut it down gracefully, along
    /// with the units that require it.
    pub(super) fn suppress_restart(&self) -> Result<()> {
        let file = restart_override(self.name);
        // A reload can take many seconds, and a kill gets here twice.
        if file.exists()
            && property(&systemctl(&["show", "-p", "Restart", self.name])?, "Restart") == "no"
        {
            return Ok(());
        }
        files::save(&self.service.record_file("reload"), &())?;
        let settings = "[Service]\nRestart=no\nRestartForceExitStatus=\n";
        let written =
            fs::create_dir_all(files::parent_of(&file)).and_then(|()| fs::write(&file, settings));
        written.map_err(AgentError::at("write", &file))?;
        systemctl(&["daemon-reload"]).map(drop)
    }

    pub(super) fn start(&self) -> Result<()> {
        let needs_reload = self.service.record_file("reload");
        if needs_reload.exists() {
            let file = restart_override(self.name);
            files::remove(&file)?;
            let _ = fs::remove_dir(files::parent_of(&file));
            systemctl(&["daemon-reload"])?;
            files::remove(&needs_reload)?;
        }
        if self.service.is_running()? {
            return Ok(());
        }
        // This also resets the limit on the rate of starts, which repeated kills would reach.
        let _ = systemctl(&["reset-failed", self.name]);
        // A unit of Type=notify may not finish starting until its peers are back.
        systemctl(&["start", "--no-block", self.name])?;
        let deadline = Instant::now() + START_TIME;
        while !self.service.is_running()? && !self.has_failed() && Instant::now() < deadline {
            std::thread::sleep(START_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns whether systemd has given the unit up.
    pub(super) fn has_failed(&self) -> bool {
        systemctl(&["-q", "is-failed", self.name]).is_ok()
    }

    pub(super) fn release(&self) -> Result<()> {
        self.start()?;
        if self.service.is_running()? {
            return Ok(());
        }
        let name = self.name;
        let reason = format!(
            "{name} was active before the run and does not start: see journalctl -u {name}"
        );
        Err(self.service.error("release", reason))
    }

    /// Notes where the unit's journal ends. A cursor, unlike a time, is not affected by clock faults.
    pub(super) fn prepare(&self) -> Result<()> {
        let arguments = ["-q", "-u", self.name, "-n", "1", "--show-cursor"];
        let last = Tool::new("journalctl").args(arguments).run().unwrap_or_default();
        let cursor = split_cursor(&last).map(|(_, cursor)| cursor);
        files::save(&self.service.record_file("cursor"), &cursor)
    }

    /// Appends the new part of the unit's journal to the log file, and records the exits in it.
    pub(super) fn export_log(&self) -> Result<()> {
        let service = self.service;
        let _lock = files::lock(&service.record_file("journal.lock"))?;
        let cursor: Option<String> = files::read_json(&service.record_file("cursor")).flatten();
        let journalctl = Tool::new("journalctl").args([
            "-q",
            "-a",
            "-u",
            self.name,
            "-o",
            "cat",
            "--show-cursor",
        ]);
        let output =
            journalctl.args(cursor.map(|cursor| format!("--after-cursor={cursor}"))).run()?;
        let Some((lines, cursor)) = split_cursor(&output) else { return Ok(()) };
        let appended = service.log().and_then(|mut log| log.write_all(lines.as_bytes()));
        appended.map_err(AgentError::at("write", &service.spec.log_file))?;
        // Not synced, because a sync for every poll would slow the store's own.
        let file = service.record_file("cursor");
        let unfinished = file.with_extension("new");
        let written = fs::write(&unfinished, serde_json::json!(cursor).to_string());
        written
            .and_then(|()| fs::rename(unfinished, &file))
            .map_err(AgentError::at("write", &file))?;
        let mut exits = lines.lines().filter_map(|line| exit_in(line, self.name));
        exits.try_for_each(|status| {
            service.append_exit(&RecordedExit { status, uptime: None, pid: None })
        })
    }
}

/// Splits the output of `journalctl --show-cursor` into its lines and its cursor.
fn split_cursor(output: &str) -> Option<(&str, &str)> {
    let last_line = output.trim_end_matches('\n').rfind('\n').map_or(0, |end| end + 1);
    let cursor = output[last_line..].trim_end().strip_prefix(CURSOR)?;
    Some((&output[..last_line], cursor))
}

/// Reads the line that systemd logs for every exit of a main process but a successful one.
fn exit_in(line: &str, unit: &str) -> Option<ExitStatus> {
    let prefix =
        format!("{}.service: Main process exited, code=", unit.trim_end_matches(".service"));
    let (how, status) = line.strip_prefix(&prefix)?.split_once(", status=")?;
    let number = status.split('/').next()?.parse().ok()?;
    Some(if how == "exited" { ExitStatus::from_shell(number) } else { ExitStatus::Signal(number) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exits_and_the_cursor_are_read_from_the_journal() {
        let output = "db.service: Main process exited, code=dumped, status=11/SEGV\n\
                      -- cursor: said by the store\n\
                      other.service: Main process exited, code=killed, status=9/KILL\n\
                      db.service: Main process exited, code=exited, status=1/FAILURE\n\
                      -- cursor: s=1;i=2\n";
        let (lines, cursor) = split_cursor(output).unwrap();
        assert_eq!((lines.lines().count(), cursor), (4, "s=1;i=2"));
        let exits = Vec::from_iter(lines.lines().filter_map(|line| exit_in(line, "db.service")));
        assert_eq!(exits, [ExitStatus::Signal(11), ExitStatus::Code(1)]);
        assert_eq!(split_cursor(""), None);
    }
}
