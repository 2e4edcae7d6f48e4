//! Two nights, a validation and `heal` contend for the same hosts, and each stalls for longer than a claim.

#![expect(clippy::print_stdout, reason = "a failure is explained by the order of events")]

use std::process::{Child, Stdio};
use std::time::{Duration, Instant, SystemTime};

use deposed::checkers::Verdict;
use deposed::run_dir::RunDir;
use deposed_agent::claim::CLAIM_TIME;
use deposed_analysis::{Ending, Gap, GapCause};
use rand::RngExt;

use super::soak::{Build, SUITE, install};
use crate::claims::by;
use crate::lab::DetachedLab;
use crate::processes::{process_tree, signal_all};
use crate::sandbox::Sandbox;

/// Each person, with the command that they repeat.
const COMMANDS: [(&str, &str); 4] = [
    ("ann", "suite run s.toml --results ann"),
    ("bob", "suite run s.toml --results bob"),
    ("cat", "validate store/system.toml --budget 2m --results cat"),
    ("dan", "heal --wait 1h"),
];
const TIME_LIMIT: Duration = Duration::from_secs(3600);

fn random_time(max_seconds: u64) -> Duration {
    Duration::from_millis(rand::rng().random_range(0..1000 * max_seconds))
}

/// The progress of the one stall that each person has.
#[derive(PartialEq)]
enum Stall {
    /// It comes at some time after the person's command has got the hosts.
    Awaited,
    Due(Instant),
    Until(Instant, Vec<u32>),
    Over,
}

struct Contender {
    person: &'static str,
    words: &'static str,
    command: Option<Child>,
    /// The time of the next command. The others can take their turn until then.
    rests_until: Instant,
    stall: Stall,
    /// The time at which the command was stopped, if it has been.
    stalled_at: Option<SystemTime>,
}

impl Contender {
    /// Notices the end of the command, or starts the next one when it is due.
    fn repeat_command(&mut self, hosts: &DetachedLab<'_>, may_start: bool) {
        if let Some(command) = &mut self.command {
            let Some(status) = command.try_wait().unwrap() else { return };
            println!("{}: {status}", self.person);
            assert_ne!(status.code(), Some(1), "{} has blamed a correct store", self.person);
            self.command = None;
            self.rests_until = Instant::now() + Duration::from_secs(5) + random_time(20);
        } else if may_start && Instant::now() > self.rests_until {
            let mut command = by(self.person, hosts.deposed(self.words));
            self.command = Some(command.stdout(Stdio::null()).spawn().unwrap());
        }
    }

    /// Stops all processes of the command while it has the hosts, and continues them after its claim has ended.
    fn advance_stall(&mut self, has_hosts: bool) {
        let now = Instant::now();
        // `heal` has the hosts only for a moment.
        let delay = if self.words.starts_with("heal") { Duration::ZERO } else { random_time(8) };
        if self.stall == Stall::Awaited && has_hosts {
            self.stall = Stall::Due(now + delay);
        }
        match (&self.stall, &self.command) {
            (Stall::Due(time), Some(command)) if has_hosts && now >= *time => {
                let processes = process_tree(command.id());
                let length = CLAIM_TIME + Duration::from_secs(5) + random_time(10);
                println!("{} stalls for {length:?}", self.person);
                self.stalled_at = Some(SystemTime::now());
                signal_all(&processes, "STOP");
                self.stall = Stall::Until(now + length, processes);
            }
            (Stall::Due(_), _) if !has_hosts => self.stall = Stall::Awaited,
            (Stall::Until(time, processes), _) if now >= *time => {
                signal_all(processes, "CONT");
                self.stall = Stall::Over;
            }
            _ => {}
        }
    }

    /// Checks the person's runs, and returns the number of those that have lost their claim.
    fn check_runs(&self, sandbox: &Sandbox) -> usize {
        let mut lost = 0;
        for run in RunDir::all(&sandbox.dir.path().join(self.person)) {
            let Ok(record) = run.record() else { continue };
            let place = run.path().display();
            let verdict = run.results().ok().map(|results| results.verdict);
            println!("{place}: {verdict:?}, lost its claim: {}", record.has_lost_claim);
            assert_ne!(verdict, Some(Verdict::Invalid), "{place}");
            let written = |name| run.path().join(name).metadata().unwrap().modified().unwrap();
            let has_stalled =
                (written("plan.json")..written("run.json")).contains(&self.stalled_at.unwrap());
            if record.has_lost_claim {
                lost += 1;
                assert!(has_stalled && verdict != Some(Verdict::Valid), "{place}");
                assert!(matches!(record.ending, Ending::Infrastructure { .. }), "{place}");
            } else if !has_stalled && let Ok(results) = run.results() {
                // A store that is deleted under a live claim dies without a fault, or fails the run.
                let is_suspicious = |gap: &Gap| gap.cause == GapCause::Suspicious;
                assert!(!results.gaps.iter().any(is_suspicious), "{place}: {:?}", results.gaps);
                assert!(!matches!(record.ending, Ending::Infrastructure { .. }), "{place}");
            }
        }
        lost
    }
}

#[test]
#[ignore = "takes about ten minutes"]
fn nobody_is_harmed_by_a_command_that_stalls() {
    let sandbox = Sandbox::new();
    let hosts = DetachedLab::new(&sandbox, "shared", 3);
    install(&sandbox, Build::Correct);
    sandbox.write("s.toml", SUITE);
    let start = Instant::now();
    let mut contenders = COMMANDS.map(|(person, words)| Contender {
        person,
        words,
        command: None,
        rests_until: start,
        stall: Stall::Awaited,
        stalled_at: None,
    });
    while contenders.iter().any(|one| one.stall != Stall::Over || one.command.is_some()) {
        assert!(start.elapsed() < TIME_LIMIT, "somebody never got the hosts");
        let claim = hosts.on("n1", "cat /run/deposed/claim.json").text;
        let claim: serde_json::Value = serde_json::from_str(&claim).unwrap_or_default();
        let holder = claim["claimant"]["who"].as_str().filter(|_| !claim["expiry"].is_null());
        let is_anybody_stalled = contenders.iter().any(|one| matches!(one.stall, Stall::Until(..)));
        for contender in &mut contenders {
            contender.advance_stall(holder.is_some_and(|who| who.starts_with(contender.person)));
            // Those who have had their stall come back only to take the hosts from the others.
            contender.repeat_command(&hosts, contender.stall != Stall::Over || is_anybody_stalled);
        }
    }
    let lost: usize = contenders.iter().map(|contender| contender.check_runs(&sandbox)).sum();
    assert!(lost > 0, "no stall has cost a run its claim");
    hosts.run("heal").exits(0);
}
