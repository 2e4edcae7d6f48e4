//! The agent deletes and replaces only what its record shows to be its own. The tests of whole setups are in
//! `workloads/tests/clients/system/ownership.rs`.

use std::time::Duration;

use deposed_agent::claim::KeepStore;
use deposed_agent::deployment::{
    ChangeRecord, DeploymentId, Directory, DirectoryKind, HostNames, ListLeftovers, RecordChange,
    RegisterService, RemoveLeftover, ServiceAction, ServiceSpec, Step, Steps,
};

use crate::claim::claim_of;
use crate::connection::Connection;

/// Starts an agent that has its own `/srv`, `/var/lib`, `/var/log` and `/run`, all empty.
fn machine() -> Connection {
    // The program may be below one of them.
    let script = "exec 3<\"$0\"; for dir in /srv /var/lib /var/log /run; do mount -t tmpfs tmpfs $dir || exit; done
                  exec /proc/self/fd/3 serve";
    let mut command = std::process::Command::new("unshare");
    command.args(["--mount", "sh", "-c", script, env!("CARGO_BIN_EXE_deposed-agent")]);
    Connection::to(&mut command)
}

fn change(system: &str, change: RecordChange) -> ChangeRecord {
    ChangeRecord { deployment: DeploymentId::new(system, "n1"), change }
}

fn take(system: &str, kind: DirectoryKind, path: &str, is_handed_over: bool) -> ChangeRecord {
    let directory = Directory { path: path.into(), kind, is_handed_over };
    change(system, RecordChange::TakeDirectories(vec![directory]))
}

fn take_data(system: &str, path: &str) -> ChangeRecord {
    take(system, DirectoryKind::Data, path, false)
}

fn hand_over(system: &str, path: &str) -> ChangeRecord {
    take(system, DirectoryKind::Data, path, true)
}

fn tear_down(system: &str) -> ChangeRecord {
    change(system, RecordChange::TearDown)
}

fn remove_leftover(system: &str) -> RemoveLeftover {
    RemoveLeftover { deployment: DeploymentId::new(system, "n1") }
}

/// Replaces a file with one that holds the name of the system.
fn replace(machine: &mut Connection, system: &str, path: &str) {
    machine.ask(&change(system, RecordChange::BackUpFile(path.into())));
    machine.sh(&format!("rm -f {path}; echo {system} >{path}"));
    machine.ask(&change(system, RecordChange::SealFile(path.into())));
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[test]
fn nothing_is_deleted_through_a_mount() {
    let mut machine = machine();
    machine.sh("mkdir -p /srv/theirs '/srv/given/a b'; echo keep >/srv/theirs/file");
    machine.sh("mount --bind /srv/theirs '/srv/given/a b'");
    assert_has(&machine.failure(&hand_over("a", "/srv/given")), "unmount the file systems");

    machine.ask(&take_data("a", "/srv/data"));
    machine.sh("mkdir /srv/data/below; mount --bind /srv/theirs /srv/data/below");
    for request in [take_data("a", "/srv/data"), tear_down("a")] {
        assert_has(&machine.failure(&request), "unmount the file systems");
    }
    machine.sh("umount /srv/data/below");
    machine.ask(&tear_down("a"));
    assert_eq!(machine.sh("cat /srv/theirs/file; ls /srv"), "keep\ngiven\ntheirs");
}

/// The parent of a service writes the file of its exits, which would keep that directory from being removed.
#[test]
fn a_teardown_waits_until_the_exit_of_a_service_is_recorded() {
    let mut machine = machine();
    let id = DeploymentId::new("slow-parent", "n1").service("main");
    let spec = ServiceSpec {
        log_file: "/srv/log".into(),
        bootstrap: "echo $PPID >/srv/new; mv /srv/new /srv/parent; exec sleep 600".into(),
        ..ServiceSpec::default()
    };
    machine.ask(&RegisterService { id: id.clone(), spec, upgraded: None });
    machine.ask(&Steps(vec![Step::Service(id, ServiceAction::Bootstrap)]));
    machine.sh("until test -e /srv/parent; do sleep 0.1; done; kill -STOP $(cat /srv/parent)
                setsid -f sh -c 'sleep 1; touch /srv/resumed; kill -CONT $(cat /srv/parent)' >/dev/null 2>&1");
    machine.ask(&tear_down("slow-parent"));
    machine.sh("test -e /srv/resumed");
}

#[test]
fn nothing_is_deleted_through_a_link() {
    let mut machine = machine();
    machine.sh("mkdir /srv/theirs; echo keep >/srv/theirs/file");
    machine.ask(&take_data("a", "/srv/inner"));
    machine.ask(&take_data("a", "/srv/moved"));
    machine.sh("ln -s /srv/theirs /srv/inner/link; echo keep >/srv/moved/file");
    machine.sh("mv /srv/moved /srv/saved; ln -s saved /srv/moved");
    machine.ask(&tear_down("a"));
    assert_eq!(machine.sh("cat /srv/theirs/file /srv/saved/file"), "keep\nkeep");
}

#[test]
fn a_replaced_directory_is_recognized_without_birth_times() {
    let mut machine = machine();
    machine.sh("mount -t ramfs ramfs /srv");
    machine.ask(&take_data("a", "/srv/same"));
    machine.ask(&take_data("a", "/srv/replaced"));
    machine.sh("rmdir /srv/replaced; mkdir /srv/replaced; touch /srv/replaced/file /srv/same/file");
    machine.ask(&tear_down("a"));
    assert_eq!(machine.sh("find /srv -type f"), "/srv/replaced/file");
}

#[test]
fn an_unrecorded_directory_is_taken_only_if_it_is_empty_and_below_the_data_root() {
    let mut machine = machine();
    machine.sh("mkdir -p /srv/empty /var/lib/deposed/empty/lost+found /var/lib/deposed/full");
    machine.sh("touch /srv/file /var/lib/deposed/full/.hidden");
    machine.ask(&take_data("a", "/var/lib/deposed/empty"));
    for path in ["/srv/empty", "/var/lib/deposed/full", "/var/lib/deposed"] {
        assert_has(&machine.failure(&take_data("a", path)), "was not created by deposed");
    }
    assert_has(&machine.failure(&hand_over("a", "/srv/file")), "is not a directory");
}

#[test]
fn a_directory_belongs_to_one_system_and_one_use() {
    let mut machine = machine();
    machine.ask(&take_data("a", "/srv/data"));
    assert_has(&machine.failure(&take_data("b", "/srv/data")), "was not created by deposed");
    let as_log = take("a", DirectoryKind::Log, "/srv/data", true);
    assert_has(&machine.failure(&as_log), "the log directory /srv/data was not created");
}

#[test]
fn logs_stay_until_the_next_setup() {
    let mut machine = machine();
    for path in ["/srv/log", "/var/log/deposed/a"] {
        let take_log = take("a", DirectoryKind::Log, path, false);
        machine.ask(&take_log);
        machine.sh(&format!("touch {path}/old"));
        machine.ask(&tear_down("a"));
        assert_eq!(machine.sh(&format!("ls {path}")), "old");
        machine.ask(&take_log);
        assert_eq!(machine.sh(&format!("ls {path}")), "");
    }
}

#[test]
fn only_parents_that_were_created_and_are_empty_are_removed() {
    let mut machine = machine();
    machine.sh("mkdir /srv/old");
    machine.ask(&take_data("a", "/srv/old/new/data"));
    machine.ask(&take_data("a", "/srv/used/new/data"));
    machine.sh("touch /srv/used/file");
    assert_eq!(machine.sh("stat -c %a /var/lib/deposed-state/a/n1"), "700");
    machine.ask(&tear_down("a"));
    let left = machine.sh("cd /srv; echo $(find . /var/lib/deposed-state -mindepth 1 | sort)");
    assert_eq!(left, "./old ./used ./used/file");
}

#[test]
fn the_original_of_a_file_returns_whatever_the_order_of_the_teardowns() {
    let mut machine = machine();
    for original in ["echo host >/srv/conf", "ln -s nowhere /srv/conf", "true"] {
        for order in ["abc", "acb", "bac", "bca", "cab", "cba"] {
            let show = "cd /srv; find . -mindepth 1 -printf '%p %y %l\n'; cat conf || true";
            let before = machine.sh(&format!("rm -f /srv/conf; {original}; {show}"));
            ["a", "b", "c"].iter().for_each(|system| replace(&mut machine, system, "/srv/conf"));
            order.chars().for_each(|system| machine.ask(&tear_down(&system.to_string())));
            assert_eq!(machine.sh(show), before, "{order}");
        }
    }
}

#[test]
fn no_edit_of_a_file_is_lost_and_only_regular_files_are_replaced() {
    let mut machine = machine();
    machine.sh("echo host >/srv/conf; mkdir /srv/directory");
    for edit in ["first", "second", "host"] {
        replace(&mut machine, "a", "/srv/conf");
        machine.sh(&format!("echo {edit} >/srv/conf"));
        machine.ask(&tear_down("a"));
    }
    assert_eq!(machine.sh("echo $(cat /srv/conf*)"), "host first second");
    let back_up = change("a", RecordChange::BackUpFile("/srv/directory".into()));
    assert_has(&machine.failure(&back_up), "not a regular file");
}

#[test]
fn an_edit_between_two_setups_is_not_lost() {
    let mut machine = machine();
    machine.sh("echo host >/srv/conf");
    replace(&mut machine, "a", "/srv/conf");
    machine.sh("echo edit >/srv/conf");
    replace(&mut machine, "b", "/srv/conf");
    machine.ask(&tear_down("a"));
    machine.ask(&tear_down("b"));
    assert_eq!(machine.sh("echo $(cat /srv/conf*)"), "host edit");
}

#[test]
fn an_original_whose_record_cannot_be_read_is_not_deleted() {
    for damage in ["echo damaged >entry", "mv entry path"] {
        let mut machine = machine();
        machine.sh("echo host >/srv/conf");
        replace(&mut machine, "a", "/srv/conf");
        let enter = "cd /var/lib/deposed-state/a/n1/files/*";
        machine.sh(&format!("{enter}; {damage}"));
        for request in [tear_down("a"), change("a", RecordChange::BackUpFile("/srv/conf".into()))] {
            assert_has(&machine.failure(&request), "damaged or from another version");
        }
        assert_eq!(machine.sh(&format!("{enter}; cat original")), "host");
    }
}

#[test]
fn a_real_host_keeps_its_names() {
    let mut machine = machine();
    let show = "hostname; cat /etc/hosts";
    let before = machine.sh(show);
    let names =
        |address: &str| HostNames { own: "other".into(), lines: format!("{address} localhost\n") };
    machine.ask(&change("a", RecordChange::NameHosts(names("127.0.0.1"))));
    let wrong = change("a", RecordChange::NameHosts(names("192.0.2.1")));
    assert_has(&machine.failure(&wrong), "does not lead to 192.0.2.1");
    assert_eq!(machine.sh(show), before);
}

#[test]
fn leftovers_are_listed_newest_first() {
    let mut machine = machine();
    for system in ["b", "c", "a"] {
        machine.ask(&take_data(system, &format!("/var/lib/deposed/{system}")));
    }
    let leftovers = machine.ask(&ListLeftovers);
    let systems = Vec::from_iter(leftovers.iter().map(|leftover| leftover.deployment.system()));
    assert_eq!(systems, ["a", "c", "b"]);
}

#[test]
fn a_leftover_loses_only_the_data_that_nobody_else_can_have_written() {
    let mut machine = machine();
    machine.sh("mkdir /srv/given");
    let paths =
        [("own", "/var/lib/deposed/own"), ("created", "/srv/created"), ("given", "/srv/given")];
    let reasons = paths.map(|(system, path)| {
        machine.ask(&hand_over(system, path));
        machine.sh(&format!("touch {path}/file"));
        machine.ask(&remove_leftover(system))
    });
    let [None, Some(created), Some(given)] = reasons else { panic!("{reasons:?}") };
    assert_has(&created, "its data in /srv/created stays until its next run");
    assert_has(&given, "/srv/given was handed over to an earlier run");
    let left = machine.sh("find /srv /var/lib -name file | sort");
    assert_eq!(left, "/srv/created/file\n/srv/given/file");
}

#[test]
fn a_night_does_not_remove_a_kept_store_even_of_the_same_person() {
    let mut machine = machine();
    machine.ask(&take_data("a", "/var/lib/deposed/a"));
    machine.ask(&KeepStore {
        system: "a".into(),
        who: "ann".into(),
        time: Duration::from_secs(3600),
    });
    let mut night = claim_of("ann", "1");
    night.claimant.is_unattended = true;
    assert_eq!(machine.ask(&night).token, None);
    assert!(machine.try_ask(&remove_leftover("a")).is_err());
    assert!(machine.try_ask(&tear_down("a")).is_err());
    machine.token = machine.ask(&claim_of("ann", "2")).token;
    assert_eq!(machine.ask(&remove_leftover("a")), None);
}
