//! Oracle tests for locks whose named clients outlive their processes and may release anonymously.

use std::collections::BTreeSet;

use super::built_in;
use super::oracle::{End, Spec, fuzz};
use crate::ModelKind;
use crate::random::Random;
use deposed_history::Value;

/// A reentrant lock with named clients.
pub(super) struct ClientSpec;

#[derive(Debug, Clone)]
pub(super) struct ByClient {
    acquire: bool,
    process: u32,
    named: bool,
}

impl ByClient {
    fn name(&self) -> String {
        format!("client {}", self.process % 2)
    }
}

impl Spec for ClientSpec {
    type Op = ByClient;
    /// The holder's names and the hold count.
    type State = (BTreeSet<String>, u32);

    fn init(&self) -> (BTreeSet<String>, u32) {
        (BTreeSet::new(), 0)
    }

    fn random(&self, random: &mut Random, _serial: i64, process: u32) -> ByClient {
        let acquire = random.chance(50);
        ByClient { acquire, process, named: acquire || random.chance(30) }
    }

    fn execute(&self, (holder, times): &mut (BTreeSet<String>, u32), op: &mut ByClient) -> bool {
        let process = format!("process {}", op.process);
        let who = if op.named { op.name() } else { process.clone() };
        if !holder.contains(&who) && (*times > 0 || !op.acquire) {
            return false;
        }
        *times = if op.acquire { *times + 1 } else { *times - 1 };
        if op.acquire {
            holder.extend([process, who]);
        } else if *times == 0 {
            holder.clear();
        }
        true
    }

    fn replay(
        &self,
        state: &mut (BTreeSet<String>, u32),
        op: &ByClient,
        _process: u32,
        _end: End,
    ) -> bool {
        self.execute(state, &mut op.clone())
    }

    fn corrupt(&self, op: &mut ByClient, random: &mut Random) {
        op.acquire = random.chance(50);
        op.named |= op.acquire;
    }

    fn events(&self, op: &ByClient) -> (&'static str, Value, Value) {
        let name = if op.named { Value::str(op.name()) } else { Value::Nil };
        (if op.acquire { "acquire" } else { "release" }, name.clone(), name)
    }
}

#[test]
fn reentrant_locks_of_named_clients_agree_with_brute_force() {
    fuzz("reentrant, named", &ClientSpec, &built_in(ModelKind::ReentrantLock), 9);
}
