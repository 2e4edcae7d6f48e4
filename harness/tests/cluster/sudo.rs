//! The first run of an ordinary user, behind the test sshd, which has its sudoers.

use std::time::Duration;

use deposed::cluster::ssh::SshRemote;
use deposed_core::{Command, Remote, quote};

use crate::sshd::Sshd;
use crate::support::PROGRAM;

#[tokio::test]
async fn run_uses_sudo_and_leaves_the_results_to_the_user() {
    let sshd = Sshd::start();
    // The build directory may be inaccessible to other users.
    std::fs::copy(PROGRAM, sshd.path("deposed")).unwrap();
    let work = sshd.path("work");
    std::fs::create_dir(&work).unwrap();
    std::fs::set_permissions(&work, std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
    let exec = async |user: &str, script: &str| {
        let script = quote(&format!("cd {} && {script} 2>&1", work.display()));
        let as_user = format!("setpriv --reuid {user} --regid nogroup --clear-groups --reset-env");
        let command = Command::new(format!("{as_user} sh -c {script}"));
        let remote = SshRemote::connect(&sshd.spec()).await.unwrap();
        let output = remote.exec(command.deadline(Duration::from_secs(600))).await.unwrap();
        (output.status, output.text())
    };
    let run = "../deposed run etcd --lab-nodes 1 --faults none --time 3s --rate 100";

    let (status, output) = exec(Sshd::USER, run).await;
    assert!(status == 3 && output.contains("sudo failed"), "{status}: {output}");

    let (status, output) = exec(Sshd::TRUSTED_USER, run).await;
    assert!(status == 0 && output.contains("the lab needs root"), "{status}: {output}");
    let not_owned = "test -s results/latest/results.json && find . ! -user $(id -un)";
    assert_eq!(exec(Sshd::TRUSTED_USER, not_owned).await, (0, ".".into()));
}
