//! The claim on a node, and what it keeps a former holder from doing.

use std::process::Command;
use std::time::{Duration, SystemTime};

use deposed_agent::claim::{
    CLAIM_TIME, Claimant, KeepStore, ReadClaim, ReleaseClaim, RenewClaim, TakeClaim, Taken,
};
use deposed_agent::protocol::Rejection;
use deposed_agent::{FaultRequest, Heal, ListFaults, Process};
use tempfile::TempDir;

use crate::connection::{Connection, script};
use crate::node::until;

/// The state of an agent, to which several commands connect.
struct SharedNode(TempDir);

impl SharedNode {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn connect(&self) -> Connection {
        let mut agent = Command::new(env!("CARGO_BIN_EXE_deposed-agent"));
        agent.arg("--home").args(["run", "lib"].map(|name| self.0.path().join(name))).arg("serve");
        Connection::to(&mut agent)
    }

    /// Connects, and tries to claim the node.
    fn take(&self, request: &TakeClaim) -> (Connection, Taken) {
        let mut connection = self.connect();
        let taken = connection.ask(request);
        connection.token = taken.token;
        (connection, taken)
    }

    /// Lets the claim run out, as if its holder had stalled.
    fn expire(&self) {
        let path = self.0.path().join("run/claim.json");
        let mut claim: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        claim["expiry"] = serde_json::json!(Duration::ZERO);
        std::fs::write(path, claim.to_string()).unwrap();
    }

    fn reboot(&self) {
        std::fs::remove_dir_all(self.0.path().join("run")).unwrap();
    }
}

/// The request of a run of a person's only command.
pub(crate) fn claim_of(who: &str, run: &str) -> TakeClaim {
    let claimant = Claimant {
        id: who.into(),
        who: who.into(),
        purpose: "a test".into(),
        until: None,
        is_unattended: false,
    };
    TakeClaim { claimant, run: run.into(), is_forced: false }
}

#[test]
fn a_claim_keeps_others_from_changing_the_node_until_it_is_released() {
    let node = SharedNode::new();
    let (mut ann, _) = node.take(&claim_of("ann", "1"));
    let (mut bob, refused) = node.take(&claim_of("bob", "2"));
    assert_eq!(refused.token, None);
    let live = refused.rivals.live.unwrap();
    assert!(live.claimant.who == "ann" && live.left <= CLAIM_TIME, "{live:?}");
    assert_eq!(bob.try_ask(&Heal::Everything), Err(Rejection::Fenced("a test of ann".into())));
    bob.ask(&ListFaults);

    bob.ask(&ReleaseClaim { claimant: "bob".into() });
    assert!(!bob.ask(&ReadClaim).is_empty(), "only its holder releases a claim");
    ann.ask(&ReleaseClaim { claimant: "ann".into() });
    ann.ask(&RenewClaim { claimant: "ann".into() });
    assert!(bob.ask(&claim_of("bob", "2")).token > ann.token);
}

#[test]
fn every_request_with_an_older_token_is_refused() {
    let node = SharedNode::new();
    let (mut ann, _) = node.take(&claim_of("ann", "1"));
    node.expire();
    ann.ask(&ListFaults);
    let (mut bob, _) = node.take(&claim_of("bob", "2"));
    let renewal = RenewClaim { claimant: "bob".into() };
    assert!(!bob.ask(&renewal).has_met_predecessor);
    let fenced = Err(Rejection::Fenced("a test of bob".into()));
    assert_eq!(ann.try_ask(&ListFaults).map(drop), fenced);
    assert_eq!(ann.try_ask(&script("true")).map(drop), fenced);
    assert_eq!(ann.try_ask(&FaultRequest::Renew { ttl_ms: 1 }).map(drop), fenced);
    assert!(bob.ask(&renewal).has_met_predecessor);

    // The end of the successor's claim does not bring the old one back.
    bob.ask(&ReleaseClaim { claimant: "bob".into() });
    assert_eq!(ann.try_ask(&Heal::Everything), fenced);
}

#[test]
fn each_run_of_a_command_is_fenced_off_from_the_next() {
    let node = SharedNode::new();
    let (mut first, _) = node.take(&claim_of("ann", "1"));
    assert_eq!(node.take(&claim_of("ann", "1")).1.token, first.token);
    assert!(node.take(&claim_of("ann", "2")).1.token > first.token);
    assert!(matches!(first.try_ask(&ListFaults), Err(Rejection::Fenced(_))));
}

#[test]
fn a_successor_ends_the_commands_that_are_under_way() {
    let node = SharedNode::new();
    let (mut ann, _) = node.take(&claim_of("ann", "1"));
    let pid_file = node.0.path().join("pid");
    ann.send(&script(&format!("sleep 600 & echo $! >{}; wait", pid_file.display())));
    let command = || Process::of(std::fs::read_to_string(&pid_file).ok()?.trim().parse().ok()?);
    until("it runs", || command().is_some());
    let command = command().unwrap();
    let (_, forced) = node.take(&TakeClaim { is_forced: true, ..claim_of("bob", "2") });
    assert_eq!(forced.rivals.live.unwrap().claimant.who, "ann");
    assert!(!ann.agent.wait().unwrap().success());
    until("it has ended", || !command.is_alive());
}

#[test]
fn a_claim_and_its_token_survive_a_reboot() {
    let node = SharedNode::new();
    let (mut ann, _) = node.take(&claim_of("ann", "1"));
    node.reboot();
    assert_eq!(node.take(&claim_of("bob", "2")).1.token, None);
    ann.ask(&ListFaults);
    ann.ask(&ReleaseClaim { claimant: "ann".into() });
    node.reboot();
    assert!(node.take(&claim_of("bob", "2")).1.token > ann.token);
}

#[test]
fn a_kept_store_claims_the_node_against_others_for_its_time() {
    let node = SharedNode::new();
    let keep = |run: &str, time: Duration| {
        let (mut ann, taken) = node.take(&claim_of("ann", run));
        assert!(taken.token.is_some());
        ann.ask(&KeepStore { system: "etcd".into(), who: "ann".into(), time });
        ann.ask(&ReleaseClaim { claimant: "ann".into() });
    };
    keep("1", Duration::from_secs(3600));
    let (mut bob, refused) = node.take(&claim_of("bob", "2"));
    assert_eq!((refused.token, &*refused.rivals.kept["etcd"].who), (None, "ann"));
    assert_eq!(
        bob.try_ask(&Heal::Everything),
        Err(Rejection::Fenced("the kept etcd of ann".into()))
    );
    keep("3", Duration::ZERO);
    assert!(node.take(&claim_of("bob", "2")).1.token.is_some());
}

#[test]
fn a_claim_that_cannot_be_read_holds_for_a_day_or_until_it_is_overruled() {
    for name in ["run/claim.json", "lib/claim.json", "lib/kept.json"] {
        for (age_hours, is_forced) in [(23, true), (25, false)] {
            let node = SharedNode::new();
            let (mut ann, _) = node.take(&claim_of("ann", "1"));
            ann.ask(&ReleaseClaim { claimant: "ann".into() });
            if name.starts_with("lib") {
                node.reboot();
            }
            let file = std::fs::File::create(node.0.path().join(name)).unwrap();
            let (mut bob, refused) = node.take(&claim_of("bob", "2"));
            assert_eq!(refused.token, None, "{name}");
            assert!(matches!(bob.try_ask(&Heal::Everything), Err(Rejection::Fenced(_))));

            file.set_modified(SystemTime::now() - Duration::from_secs(age_hours * 3600)).unwrap();
            assert_eq!(bob.ask(&ReadClaim).is_empty(), age_hours > 24, "{name}");
            let taken = bob.ask(&TakeClaim { is_forced, ..claim_of("bob", "2") });
            assert!(taken.token > ann.token, "{name}");
            assert_eq!(bob.ask(&ReadClaim).unreadable_until, None, "{name}");
        }
    }
}
