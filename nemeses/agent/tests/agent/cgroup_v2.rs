//! The freezer and resource limits on a pure cgroup v2 system, in a VM. Run with `--ignored`.

#![cfg(target_arch = "x86_64")]

use crate::node::until;
use crate::virtual_machine::VirtualMachine;
use deposed_agent::{Freeze, Limit, Process, Quota, Spec};

const CPU_HOG: &str = "{ setsid sh -c 'echo $$ >/sys/fs/cgroup/store/cgroup.procs; echo $$ >/run/busy; \
                    while :; do :; done' >/dev/null 2>&1 & }";
const MEMORY_HOG: &str = "{ setsid sh -c 'echo $$ >/run/hungry; while :; do \
                      dd if=/dev/zero of=/dev/null bs=48M count=1; sleep 0.1; done' >/dev/null 2>&1 & }";

fn process(machine: &mut VirtualMachine, name: &str) -> Process {
    let mut stat = String::new();
    until("the store runs", || {
        stat = machine.sh(&format!("cat /proc/$(cat /run/{name})/stat"));
        stat.contains(')')
    });
    let words: Vec<&str> = stat.split_whitespace().collect();
    Process { pid: words[0].parse().unwrap(), start_ticks: words[21].parse().unwrap() }
}

fn cpu_percent(machine: &mut VirtualMachine, process: Process) -> f64 {
    let mut sample = || {
        let output =
            machine.sh(&format!("cut -d' ' -f14,15 /proc/{}/stat; cat /proc/uptime", process.pid));
        let words: Vec<f64> = output.split_whitespace().map(|word| word.parse().unwrap()).collect();
        (words[0] + words[1], words[2])
    };
    let (before, start) = sample();
    std::thread::sleep(std::time::Duration::from_secs(3));
    let (after, end) = sample();
    // A tick is a hundredth of a second.
    (after - before) / (end - start)
}

#[test]
#[ignore = "boots an emulated machine: a minute, and packages for it"]
fn control_groups_of_version_2_freeze_and_limit() {
    let mut machine = VirtualMachine::boot(&[], &[]);
    machine.sh("mount -t cgroup2 none /sys/fs/cgroup && mkdir /sys/fs/cgroup/store");
    machine.sh(CPU_HOG);
    let busy = process(&mut machine, "busy");
    let group = format!("cat /proc/{}/cgroup", busy.pid);
    let healed = |machine: &mut VirtualMachine| {
        assert_eq!(machine.sh(&group), "0::/store");
        assert_eq!(machine.sh("find /sys/fs/cgroup -name 'deposed-*'"), "");
        assert!(cpu_percent(machine, busy) > 20.0);
    };
    healed(&mut machine);

    let freeze = || Spec::Freeze(Freeze { processes: vec![busy] });
    let observation = machine.node.apply(freeze());
    assert_eq!(observation.summary, "1 frozen");
    assert_eq!(cpu_percent(&mut machine, busy), 0.0);
    machine.node.undo();
    healed(&mut machine);

    let cpu = |percent| {
        let (stop, start) = (String::new(), String::new());
        Spec::Limit(Limit {
            processes: vec![busy],
            cgroup: Some("/sys/fs/cgroup/store".into()),
            quota: Quota::Cpu { percent },
            stop,
            start,
        })
    };
    machine.node.apply(cpu(10));
    let percent = cpu_percent(&mut machine, busy);
    assert!((2.0..30.0).contains(&percent), "{percent} %");
    machine.node.undo();
    healed(&mut machine);

    machine.sh(MEMORY_HOG);
    let hungry = process(&mut machine, "hungry");
    let start = MEMORY_HOG.to_owned();
    let stop = format!("kill -9 {} 2>/dev/null; true", hungry.pid);
    let quota = Quota::Memory { bytes: Some(16 << 20) };
    let observation = machine.node.apply(Spec::Limit(Limit {
        processes: vec![hungry],
        cgroup: None,
        quota,
        stop,
        start,
    }));
    assert!(observation.figures["hits"].as_u64().unwrap() > 0, "{observation:?}");
    until("the kernel kills for it", || {
        machine.node.prove().figures["killed"].as_u64().unwrap() > 0
    });
    machine.node.undo();
    healed(&mut machine);

    // A heal from the journal works after the agent and its watchdog have died.
    machine.node.apply(freeze());
    machine.sh("kill -9 $(pidof deposed-agent)");
    assert_eq!(cpu_percent(&mut machine, busy), 0.0);
    assert_eq!(machine.sh("deposed-agent heal && echo healed"), "healed");
    healed(&mut machine);
}
