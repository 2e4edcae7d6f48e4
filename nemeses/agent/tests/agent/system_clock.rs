//! System clock faults, in an emulated machine. Run with `--ignored`.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::node::until;
use crate::virtual_machine::VirtualMachine;
use deposed_agent::clock::ClockChange;
use deposed_agent::{FaultReply, FaultRequest, Observation, Spec, SystemClock};

/// Returns the host's boot id.
fn here() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap().trim().to_owned()
}

fn moved(change: ClockChange) -> Spec {
    Spec::SystemClock(SystemClock { others: BTreeSet::from([here()]), change })
}

fn off_ms(observation: &Observation) -> f64 {
    observation.figures["offset_ns"].as_i64().unwrap() as f64 / 1e6
}

/// Asserts the guest's clock offset in seconds, within the measurement error.
#[track_caller]
fn assert_ahead(machine: &mut VirtualMachine, (base, error): (f64, f64), wanted: f64) {
    let (ahead, also) = machine.ahead();
    let off = ahead - base - wanted;
    assert!(off.abs() <= error + also + 0.05, "{off} ± {}, not {wanted}", error + also);
}

#[test]
#[ignore = "boots an emulated machine: a minute, and packages for it"]
fn system_clock_is_changed_and_always_restored() {
    let mut machine = VirtualMachine::boot(&[], &[]);
    let looks = [0; 8].map(|_| machine.ahead());
    let start = looks.into_iter().min_by(|a, b| a.1.total_cmp(&b.1)).unwrap();
    let (base, error) = start;
    assert!(error < 1.0, "{error}");
    let discipline = "adjtimex | grep -E 'tick|freq|status'";
    // Start from a non-default frequency, so that restoring it is tested.
    let before = machine.sh(&format!("adjtimex -f 1234567 >/dev/null; {discipline}"));
    let chronyd =
        "for p in $(pidof chronyd); do sed -n 's/^State:.\\(.\\).*/\\1/p' /proc/$p/status; done";
    let assert_restored = |machine: &mut VirtualMachine| {
        assert_ahead(machine, start, 0.0);
        assert_eq!(machine.sh(discipline), before);
        assert_eq!(machine.sh(chronyd), "S");
        let left = "find /run/deposed -name '*.json' -o -name '*.cell'";
        assert_eq!(machine.sh(left), "");
    };

    assert_eq!(
        machine
            .node
            .ask(&FaultRequest::Check { spec: moved(ClockChange::Drift { rate_ppm: 1.0 }) }),
        FaultReply::Done
    );
    let seen = machine.node.apply(moved(ClockChange::Jump { offset_ms: -600_000 }));
    assert!(seen.summary.ends_with(", 1 time-sync processes paused"), "{}", seen.summary);
    assert_ahead(&mut machine, start, -600.0);
    assert_eq!(machine.sh(chronyd), "T");
    // Verification notices an outside correction.
    machine.sh("date -s \"@$(($(date +%s) + 600))\"");
    let unverified = machine.node.prove();
    assert!(
        !unverified.holds && unverified.summary.contains("the clock is"),
        "{}",
        unverified.summary
    );
    machine.node.undo();
    assert_restored(&mut machine);

    let first = machine.node.apply(moved(ClockChange::Drift { rate_ppm: 90_000.0 }));
    until("it gains", || {
        let (ahead, error) = machine.ahead();
        ahead - base > error + 1.5
    });
    let then = machine.node.prove();
    assert!(then.holds && off_ms(&then) > off_ms(&first) + 500.0, "{}", then.summary);
    machine.node.undo();
    assert_restored(&mut machine);

    // The watchdog heals after the agent is killed.
    let jump = ClockChange::Jump { offset_ms: 100_000 };
    machine.node.apply(moved(jump.clone()));
    machine.node.renew(Duration::from_secs(3));
    machine.sh("kill -9 $(pgrep -f 'deposed-agent serve')");
    until("the watchdog is done", || machine.sh("ls /run/deposed/faults").is_empty());
    assert_restored(&mut machine);

    // `heal` works after the watchdog is killed too.
    machine.node.renew(Duration::from_secs(600));
    machine.node.apply(moved(jump));
    machine.sh("kill -9 $(pidof deposed-agent)");
    assert_eq!(machine.sh(chronyd), "T");
    assert_eq!(machine.sh("deposed-agent heal && echo healed"), "healed");
    assert_restored(&mut machine);

    // A shared clock is refused.
    machine.node.renew(Duration::from_secs(600));
    let itself = machine.sh("cat /proc/sys/kernel/random/boot_id");
    let wall = SystemClock {
        others: BTreeSet::from([itself]),
        change: ClockChange::Jump { offset_ms: 5000 },
    };
    let refused = machine.node.try_apply(Spec::SystemClock(wall)).unwrap_err();
    assert!(refused.reason.contains("runs on the same machine"), "{refused}");
    let fast =
        machine.node.try_apply(moved(ClockChange::Drift { rate_ppm: 150_000.0 })).unwrap_err();
    assert!(fast.reason.contains("at most 10 %"), "{fast}");
    machine.sh("{ unshare -p -f sleep 600 >/dev/null 2>&1 & }; sleep 1");
    let refused = machine.node.try_apply(moved(ClockChange::Jump { offset_ms: 5000 })).unwrap_err();
    assert!(refused.reason.contains("there are containers on it"), "{refused}");
    assert_restored(&mut machine);
}
