//! Installation of the programs that a lab needs.
//!
//! Nodes see the host's file system, so packages are installed on the host before the lab starts.
//! Installation needs a Debian derivative; elsewhere the error lists the missing programs.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

pub use deposed_core::Package;

use crate::error::LabError;

/// Directories searched after `PATH`, which often lacks them for ordinary users.
const SYSTEM_DIRECTORIES: &[&str] = &["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/bin", "/bin"];

/// The script that installs packages on real hosts too, so that both get the same care.
const INSTALL_SCRIPT: &str = include_str!("../../core/src/service/scripts/apt.sh");

/// The number of trailing lines of apt-get's output in an error.
const ERROR_LINES: usize = 12;

fn is_installed(package: &Package) -> bool {
    match &package.program {
        Some(program) => find(program).is_some(),
        None => Command::new("dpkg-query")
            .args(["-W", "-f", "${db:Status-Status}", "--", &package.name])
            .output()
            .is_ok_and(|output| output.stdout.starts_with(b"installed")),
    }
}

/// Whether missing packages may be installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Install {
    /// Install them.
    Yes,
    /// Refuse, and name them (`--no-install`).
    No,
}

/// Reports missing programs, with the reason why they were not installed or what to do about it.
fn not_installed(missing: &[Package], advice: &str) -> LabError {
    LabError::Failed(format!("not installed: {}: {advice}", listed(missing)))
}

/// Returns the programs that the lab itself needs.
pub fn lab_requirements() -> Vec<Package> {
    vec![
        Package::providing("sshd", "openssh-server"),
        Package::providing("ssh-keygen", "openssh-client"),
        Package::providing("ip", "iproute2"),
        Package::providing("iptables", "iptables"),
        Package::providing("mkfs.ext4", "e2fsprogs"),
        // Network faults measure links with ping.
        Package::providing("ping", "iputils-ping"),
    ]
}

/// Fails if one of these programs, which the lab itself needs, is missing.
pub(crate) fn check(requirements: &[Package]) -> Result<(), LabError> {
    let missing = missing(requirements);
    if missing.is_empty() {
        return Ok(());
    }
    Err(not_installed(&missing, "a lab needs them"))
}

/// Installs missing packages without starting or enabling their services, and announces it through
/// `notice`. Call it before entering a lab, because downloads need the host's network.
///
/// # Errors
/// If a package is missing and may not or cannot be installed: `install` forbids it, the machine is
/// not Debian, the process is not root, or apt fails.
pub fn ensure(
    requirements: &[Package],
    install: Install,
    notice: &mut dyn FnMut(&str),
) -> Result<(), LabError> {
    let wanted = missing(requirements);
    if wanted.is_empty() {
        return Ok(());
    }
    let outcome = try_to_install(&packages(&wanted), install, notice);
    let missing = missing(&wanted);
    match outcome {
        Ok(()) if missing.is_empty() => Ok(()),
        Ok(()) => Err(not_installed(&missing, "apt-get did not provide them")),
        Err(advice) => Err(not_installed(&wanted, &advice)),
    }
}

/// Runs apt-get, or returns why that is not possible or has failed.
fn try_to_install(
    packages: &[&str],
    install: Install,
    notice: &mut dyn FnMut(&str),
) -> Result<(), String> {
    if !is_debian() {
        return Err(
            "install them (package names are Debian's, and this system is not Debian)".into()
        );
    }
    if install == Install::No {
        let names = packages.join(" ");
        return Err(format!("install them (apt-get install {names}) or leave out --no-install"));
    }
    if !nix::unistd::geteuid().is_root() {
        return Err("installing them needs root".into());
    }
    notice(&format!("installing {}", packages.join(", ")));
    let output = apt(packages).map_err(|error| format!("failed to run apt-get: {error}"))?;
    if !output.status.success() {
        return Err(format!("could not install them: {}", output_tail(&output)));
    }
    Ok(())
}

/// Returns the requirements that are not met.
pub fn missing(requirements: &[Package]) -> Vec<Package> {
    requirements.iter().filter(|wanted| !is_installed(wanted)).cloned().collect()
}

/// Searches `PATH` and the system directories for a program.
pub fn find(program: &str) -> Option<PathBuf> {
    if program.starts_with('/') {
        return executable(Path::new(program)).then(|| program.into());
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let system = SYSTEM_DIRECTORIES.iter().map(PathBuf::from);
    env::split_paths(&path)
        .chain(system)
        .map(|directory| directory.join(program))
        .find(|path| executable(path))
}

/// Finds one of the programs that [`check`] has vouched for.
pub(crate) fn program(name: &str) -> Result<PathBuf, LabError> {
    find(name).ok_or_else(|| LabError::Failed(format!("not installed: {name}")))
}

/// The requirements as a list for a sentence: `sshd (openssh-server), ip (iproute2)`.
fn listed(requirements: &[Package]) -> String {
    let each = requirements.iter().map(|wanted| match &wanted.program {
        Some(program) => format!("{program} ({})", wanted.name),
        None => wanted.name.clone(),
    });
    each.collect::<Vec<_>>().join(", ")
}

/// Returns the names of the requirements' packages, sorted and each once.
pub fn packages(requirements: &[Package]) -> Vec<&str> {
    let mut packages: Vec<&str> = requirements.iter().map(|wanted| &*wanted.name).collect();
    packages.sort_unstable();
    packages.dedup();
    packages
}

fn executable(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

fn is_debian() -> bool {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let debian = release.lines().any(|line| {
        let Some((key, value)) = line.split_once('=') else { return false };
        let mut words = value.trim_matches('"').split_whitespace();
        matches!(key, "ID" | "ID_LIKE") && words.any(|word| word == "debian")
    });
    debian && find("apt-get").is_some()
}

fn apt(packages: &[&str]) -> std::io::Result<Output> {
    Command::new("/bin/sh").args(["-c", INSTALL_SCRIPT, "install"]).args(packages).output()
}

fn output_tail(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines[lines.len().saturating_sub(ERROR_LINES)..].join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A program that is there needs nothing; one that is not is named with its package.
    #[test]
    fn missing_programs_are_named() {
        let wanted = [
            Package::providing("sh", "dash"),
            Package::providing("no-such-program", "no-such-package"),
        ];
        let error = ensure(&wanted, Install::No, &mut |_| panic!("nothing is installed"));
        let text = error.unwrap_err().to_string();
        assert!(text.contains("no-such-program (no-such-package)"), "{text}");
        assert!(text.contains("--no-install") && !text.contains("dash"), "{text}");
    }

    /// A package is named once, however many of its programs are missing.
    #[test]
    fn a_package_is_named_once() {
        let wanted = ["sshd", "sftp-server"].map(|name| Package::providing(name, "openssh-server"));
        assert_eq!(packages(&wanted), ["openssh-server"]);
    }
}
