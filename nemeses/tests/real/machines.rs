//! Machine faults with a machine control that misreports. The lab's tests cover a real one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Hold, Loss, Machine, MachineControl, MachineError};

use crate::store::cluster;
use crate::{Fault, assert_fails, lease, until};

/// Reports whatever the test sets, and counts renewals.
#[derive(Clone, Default)]
struct Scripted {
    machine: Arc<Mutex<Machine>>,
    renewals: Arc<Mutex<u32>>,
}

#[async_trait]
impl MachineControl for Scripted {
    async fn check(&self, _: Hold) -> Result<(), MachineError> {
        Ok(())
    }
    async fn hold(&self, _: Hold, _: Duration, _: Option<String>) -> Result<(), MachineError> {
        Ok(())
    }
    async fn renew(&self, _: Duration) -> Result<(), MachineError> {
        *self.renewals.lock().unwrap() += 1;
        Ok(())
    }
    async fn look(&self) -> Result<Machine, MachineError> {
        Ok(self.machine.lock().unwrap().clone())
    }
    async fn release(&self) -> Result<(), MachineError> {
        Ok(())
    }
}

#[tokio::test]
async fn every_part_of_the_evidence_is_required() {
    let (net, cx) = cluster(1).await;
    assert_fails(Fault::prepare("power-off", &cx, &lease(15)).await, "no machine control");
    let control = Scripted::default();
    net.node(1).set_machine_control(control.clone());
    let report = |held, switches: Option<u64>, loss| {
        *control.machine.lock().unwrap() =
            Machine { held, processes: switches.map(|n| (7, n)).into_iter().collect(), loss };
    };
    let mut off = Fault::injected("power-off", &cx).await;
    let mut freeze = Fault::prepare("node-freeze", &cx, &lease(1)).await.unwrap();
    freeze.inject().await.unwrap();
    until("the hold is renewed", || *control.renewals.lock().unwrap() > 1).await;
    off.until_disproven("SSH still answers").await;

    net.node(1).set_unreachable(true);
    assert_fails(off.verify().await, "released early");
    let loss = Loss { synced: true, unsynced: 1000, lost: 900 };
    for (switches, loss, expected) in [
        (Some(1), Some(loss), "still alive"),
        (None, Some(Loss { synced: false, ..loss }), "a synced file was lost"),
        (None, Some(Loss { lost: 0, ..loss }), "an unsynced file survived"),
    ] {
        report(Some(Hold::Off), switches, loss);
        assert_fails(off.verify().await, expected);
    }
    report(Some(Hold::Off), None, Some(loss));
    off.verify().await.unwrap();

    report(Some(Hold::Frozen), None, None);
    assert_fails(freeze.verify().await, "no processes");
    report(Some(Hold::Frozen), Some(1), None);
    freeze.verify().await.unwrap();
    // A signal causes a context switch even in a frozen process.
    report(Some(Hold::Frozen), Some(2), None);
    freeze.verify().await.unwrap();
    report(Some(Hold::Frozen), Some(10), None);
    assert_fails(freeze.verify().await, "ran during the freeze");
    assert_fails(freeze.heal().await, "unreachable");
    net.node(1).set_unreachable(false);
    freeze.heal().await.unwrap();
}
