//! Power commands that only appear to work. Real power cycles are in [`crate::vm`].

use std::time::Duration;

use deposed::cluster::inventory::{PowerCommands, Proxy};
use deposed::cluster::machine_control;

use crate::sshd::Sshd;

#[tokio::test]
async fn node_that_was_only_unreachable_does_not_count_as_power_cycled() {
    let sshd = Sshd::start();
    let mut spec = sshd.spec();
    let dir = sshd.path("").display().to_string();
    let port = sshd.port;
    let relay = format!("bash -c 'exec 3<>/dev/tcp/127.0.0.1/{port}; cat <&3 & cat >&3'");
    spec.ssh.proxy = Some(Proxy::Command(format!("[ -e {dir}n1.off ] || {relay}")));
    let off = format!("touch {dir}$DEPOSED_NODE.off");
    let on = format!("mv {dir}n1.off {dir}on");
    spec.power = Some(PowerCommands { off, on, cycle_if_hung: false });
    let control = machine_control(&spec).unwrap();

    control.power_off(Duration::ZERO, String::new()).await.unwrap();
    // A new controller, like `deposed heal`, knows nothing of the outage.
    machine_control(&spec).unwrap().release().await.unwrap();
    assert!(sshd.path("on").exists());
    let error = control.release().await.unwrap_err().to_string();
    assert!(error.contains("boot id is unchanged"), "{error}");

    spec.power.as_mut().unwrap().off = "echo no such domain >&2; false".into();
    let failed = machine_control(&spec).unwrap().power_off(Duration::ZERO, String::new()).await;
    assert!(failed.unwrap_err().to_string().contains("no such domain"));
}
