//! Re-executes the program through sudo for the lab.

use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use anyhow::anyhow;

use super::output::note;
use crate::Failure;

/// The variable that shows whether sudo passes the environment on.
const TEST_VARIABLE: &str = "DEPOSED_SUDO_TEST";

/// Returns if this process is root, and otherwise replaces it with the same command under sudo.
pub(super) fn ensure_root() -> Result<(), Failure> {
    if nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    note("the lab needs root to create namespaces, mounts and loop devices; continuing with sudo");
    // Images are pulled with the user's logins, although HOME changes.
    let docker = env::home_dir().map(|home| home.join(".docker"));
    let docker = docker.filter(|dir| dir.is_dir() && env::var_os("DOCKER_CONFIG").is_none());
    // The environment is kept for secrets and client programs. Caches go to root's own home.
    let sudo = |keep: &str| {
        let mut command = Command::new("sudo");
        command.args([keep, "-H", "--"]).env_remove("XDG_CACHE_HOME");
        command.envs(docker.iter().map(|dir| ("DOCKER_CONFIG", dir)));
        command
    };
    // Test first: sudo exits with 1 when it refuses, which would be read as the verdict `invalid`.
    let try_sudo = |keep: &str| {
        let script = format!("[ \"${TEST_VARIABLE}\" ] || echo lost");
        let mut command = sudo(keep);
        command.args(["sh", "-c", &script]).env(TEST_VARIABLE, "1");
        match command.stdin(Stdio::inherit()).stderr(Stdio::inherit()).output() {
            Ok(output) if !output.status.success() => Err(output.status.to_string()),
            Ok(output) if output.stdout.starts_with(b"lost") => Ok(None),
            Ok(_) => Ok(Some(keep.to_owned())),
            Err(error) => Err(error.to_string()),
        }
    };
    // sudo-rs ignores -E. Naming the variables is the second choice, since the original sudo writes
    // those to its log, with their values.
    let keep = match try_sudo("-E") {
        Ok(None) => try_sudo(&keep_by_name(env::vars_os().map(|(name, _)| name))),
        other => other,
    };
    let reason = match keep {
        Ok(Some(keep)) => {
            let mut path = OsString::from("PATH=");
            path.push(env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into()));
            let program = env::current_exe().map_err(Failure::infrastructure)?;
            let arguments = env::args_os().skip(1);
            sudo(&keep).arg("env").arg(path).arg(program).args(arguments).exec().to_string()
        }
        Ok(None) => "it does not pass environment variables on".into(),
        Err(reason) => reason,
    };
    Err(Failure::infrastructure(anyhow!(
        "sudo failed ({reason}): run deposed as root, or test other machines with --cluster"
    )))
}

/// Returns sudo's option that keeps these variables, except for those that describe the user.
fn keep_by_name(names: impl Iterator<Item = OsString>) -> String {
    let mut option = format!("--preserve-env={TEST_VARIABLE},DOCKER_CONFIG");
    for name in names.filter_map(|name| name.into_string().ok()) {
        let is_login = ["HOME", "LOGNAME", "MAIL", "PATH", "SHELL", "USER"].contains(&&*name);
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if is_plain && !is_login && !name.starts_with("SUDO_") {
            option += &format!(",{name}");
        }
    }
    option
}

#[cfg(test)]
mod tests {
    #[test]
    fn variables_are_kept_unless_they_describe_the_user() {
        let names = ["DEPOSED_RESULTS", "HOME", "SUDO_UID", "BASH_FUNC_f%%", "db_password"];
        let option = super::keep_by_name(names.into_iter().map(Into::into));
        assert!(option.ends_with(",DOCKER_CONFIG,DEPOSED_RESULTS,db_password"), "{option}");
    }
}
