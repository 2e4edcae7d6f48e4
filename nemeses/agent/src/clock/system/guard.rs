//! The safety check before setting a system clock, which everything on the same kernel shares.

use std::collections::BTreeSet;
use std::fs;

use crate::Result;
use crate::sys::procfs::{boot_id, status_mask};

/// The action named in a refusal.
pub(super) const ATTEMPTED: &str = "set the clock of this machine";

/// `CAP_SYS_TIME`, as a bit of `CapEff`.
const CAP_SYS_TIME: u64 = 1 << 25;

/// The fixed inode numbers of the initial namespaces (`include/linux/proc_ns.h`). Any other
/// indicates a container.
const INITIAL_NAMESPACES: [(&str, &str); 3] =
    [("pid", "pid:[4026531836]"), ("user", "user:[4026531837]"), ("uts", "uts:[4026531838]")];

/// Marker files that container engines create.
const MARKER_FILES: [&str; 3] = ["/.dockerenv", "/run/.containerenv", "/run/systemd/container"];

/// Facts that show whether this node shares its kernel.
#[derive(Debug, Clone, Default)]
pub(super) struct Environment {
    boot_id: String,
    effective: u64,
    /// Links of `/proc/self/ns`, in the order of [`INITIAL_NAMESPACES`].
    namespaces: Vec<String>,
    /// Whether the agent is in the mount namespace of PID 1.
    in_root_mount_namespace: bool,
    marks: Vec<&'static str>,
    /// Processes in another pid namespace than this one.
    containerized: Vec<u32>,
}

impl Environment {
    /// Collects the facts, changing nothing.
    pub(super) fn detect() -> Result<Self> {
        let pid = link("/proc/self/ns/pid");
        Ok(Self {
            boot_id: boot_id()?,
            effective: status_mask("self", "CapEff").unwrap_or_default(),
            namespaces: INITIAL_NAMESPACES
                .iter()
                .map(|(kind, _)| link(&format!("/proc/self/ns/{kind}")))
                .collect(),
            in_root_mount_namespace: !link("/proc/1/ns/mnt").is_empty()
                && link("/proc/1/ns/mnt") == link("/proc/self/ns/mnt"),
            marks: MARKER_FILES
                .into_iter()
                .filter(|mark| fs::symlink_metadata(mark).is_ok())
                .collect(),
            containerized: crate::sys::process_tree::all_pids()
                .into_iter()
                .filter(|process| {
                    let theirs = link(&format!("/proc/{process}/ns/pid"));
                    !theirs.is_empty() && theirs != pid
                })
                .collect(),
        })
    }
}

fn link(path: &str) -> String {
    fs::read_link(path).map(|to| to.to_string_lossy().into_owned()).unwrap_or_default()
}

/// Returns the reason why the clock must not be set, if any. `others` holds other machines' boot
/// ids.
pub(super) fn refusal(environment: &Environment, others: &BTreeSet<String>) -> Option<String> {
    let shared = "so its clock is not its own: set clock = \"shared\" for this node";
    if others.contains(&environment.boot_id) {
        return Some(format!("another node or the controller runs on the same machine, {shared}"));
    }
    let inside = INITIAL_NAMESPACES
        .iter()
        .zip(&environment.namespaces)
        .find(|((_, first), own)| first != own);
    if inside.is_some() || environment.namespaces.len() < INITIAL_NAMESPACES.len() {
        let kind = inside.map_or("?", |((kind, _), _)| kind);
        return Some(format!("this is a container (another {kind} namespace), {shared}"));
    }
    if !environment.in_root_mount_namespace {
        return Some(format!("the first process has another file system, {shared}"));
    }
    if let Some(mark) = environment.marks.first() {
        return Some(format!("this is a container (there is {mark}), {shared}"));
    }
    if let Some(process) = environment.containerized.first() {
        return Some(format!("there are containers on it (pid {process} is in one), {shared}"));
    }
    if environment.effective & CAP_SYS_TIME == 0 {
        return Some(format!("CAP_SYS_TIME is missing, {shared}"));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exclusive() -> Environment {
        Environment {
            boot_id: "b".into(),
            effective: CAP_SYS_TIME,
            namespaces: INITIAL_NAMESPACES.iter().map(|(_, first)| (*first).to_owned()).collect(),
            in_root_mount_namespace: true,
            ..Environment::default()
        }
    }

    #[test]
    fn every_sign_of_sharing_is_refused() {
        let others = BTreeSet::from(["a".to_owned()]);
        assert_eq!(refusal(&exclusive(), &others), None);
        let mut inside = exclusive();
        inside.namespaces[0] = "pid:[4026532199]".into();
        let cases = [
            (Environment { boot_id: "a".into(), ..exclusive() }, "on the same machine"),
            (inside, "another pid namespace"),
            (Environment { namespaces: Vec::new(), ..exclusive() }, "another ? namespace"),
            (Environment { in_root_mount_namespace: false, ..exclusive() }, "another file system"),
            (Environment { marks: vec!["/.dockerenv"], ..exclusive() }, "there is /.dockerenv"),
            (Environment { containerized: vec![71], ..exclusive() }, "pid 71 is in one"),
            (Environment { effective: !CAP_SYS_TIME, ..exclusive() }, "CAP_SYS_TIME"),
        ];
        for (environment, because) in cases {
            let reason = refusal(&environment, &others).expect(because);
            assert!(reason.contains(because) && reason.contains("\"shared\""), "{reason}");
        }
    }

    #[test]
    fn test_machine_is_refused() {
        let environment = Environment::detect().unwrap();
        assert_eq!(environment.namespaces.len(), INITIAL_NAMESPACES.len());
        assert!(environment.namespaces.iter().all(|link| link.contains(":[")), "{environment:?}");
        let others = BTreeSet::from([environment.boot_id.clone()]);
        assert!(refusal(&environment, &others).is_some());
    }
}
