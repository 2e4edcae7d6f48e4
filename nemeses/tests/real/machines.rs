//! Machine faults with a machine control that misreports. The lab's tests cover a real one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Loss, Machine, MachineControl, MachineError};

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
    async fn power_off(&self, _: Duration, _: String) -> Result<(), MachineError> {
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
    let report = |processes, loss| {
        *control.machine.lock().unwrap() = Machine { is_off: true, processes, loss: Some(loss) };
    };
    let mut off = Fault::prepare("power-off", &cx, &lease(1)).await.unwrap();
    off.inject().await.unwrap();
    until("the outage is renewed", || *control.renewals.lock().unwrap() > 1).await;
    off.until_disproven("SSH still answers").await;

    net.node(1).set_unreachable(true);
    assert_fails(off.verify().await, "released early");
    let loss = Loss { synced: true, unsynced: 1000, lost: 900 };
    for (processes, loss, expected) in [
        (vec![7], loss, "still alive"),
        (vec![], Loss { synced: false, ..loss }, "a synced file was lost"),
        (vec![], Loss { lost: 0, ..loss }, "an unsynced file survived"),
    ] {
        report(processes, loss);
        assert_fails(off.verify().await, expected);
    }
    report(vec![], loss);
    off.verify().await.unwrap();
    assert_fails(off.heal().await, "unreachable");
    net.node(1).set_unreachable(false);
    off.heal().await.unwrap();
}
