//! A cut whose packets are kept in a queue, and delivered in order when it is undone.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::queues::{self, Queues};
use crate::network::chain::Chain;
use crate::sys::files::{read_json, remove, write_json};
use crate::sys::process::wait_until;
use crate::{AgentError, Cut, Observation, Primitive, Result, StateDir};

/// The maximum number of packets that are received, or delivered, at a time.
const BATCH: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time that the holder gets to deliver its packets. Any that are left then are lost.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps back the packets that a cut would drop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delay {
    /// The rules that select the packets.
    pub cut: Cut,
}

/// The undo record of a [`Delay`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayUndo {
    rules: Chain,
    queue: u16,
    /// The file whose existence tells the holder to deliver.
    order: PathBuf,
    /// The file in which the holder answers with the number of packets that it had kept.
    receipt: PathBuf,
}

impl Primitive for Delay {
    type Undo = DelayUndo;

    const HELD: bool = true;

    fn plan(&self, state: &StateDir) -> Result<DelayUndo> {
        let queue = queues::find_free(1)?;
        Ok(DelayUndo {
            rules: self.cut.chain_in("mangle")?,
            queue,
            order: state.volatile().join(format!("queue-{queue}.order")),
            receipt: state.volatile().join(format!("queue-{queue}.receipt")),
        })
    }

    /// The holder adds the rules. Until it has bound the queue, they would count packets that pass.
    fn apply(&self, _: &DelayUndo) -> Result<()> {
        Ok(())
    }

    fn hold(&self, undo: &DelayUndo, ready: &Path) -> Result<()> {
        let failed = |error: io::Error| AgentError::new("keep packets in a queue", error);
        let queues = Queues::open().map_err(failed)?;
        queues.bind(undo.queue).map_err(failed)?;
        undo.rules.install(|family| self.cut.rules(family, &queues::target(undo.queue)))?;
        fs::write(ready, "").map_err(AgentError::at("write", ready))?;
        keep_packets(queues, undo).map_err(failed)
    }

    /// The kernel drops the packets of a holder that is killed.
    fn release(undo: &DelayUndo) -> Result<()> {
        fs::write(&undo.order, "").map_err(AgentError::at("write", &undo.order))?;
        wait_until(DELIVERY_TIMEOUT, || undo.receipt.exists());
        Ok(())
    }

    fn prove(&self, undo: &DelayUndo) -> Result<Observation> {
        self.cut.prove(&undo.rules)
    }

    fn undo(undo: &DelayUndo) -> Result<()> {
        Cut::undo(&undo.rules)?;
        remove(&undo.order)
    }

    fn prove_undone(undo: &DelayUndo) -> Result<Observation> {
        let delivered: u64 = read_json(&undo.receipt).unwrap_or(0);
        remove(&undo.receipt)?;
        let figures = json!({ "delivered": delivered });
        Ok(Observation { figures, ..Cut::prove_undone(&undo.rules)? })
    }
}

/// Keeps every packet until the order to deliver, and passes later ones on. Returns only on an error.
fn keep_packets(mut queues: Queues, undo: &DelayUndo) -> io::Result<()> {
    let (mut kept, mut has_delivered) = (Vec::new(), false);
    loop {
        for _ in 0..BATCH {
            let Some(packet) = queues.next()? else { break };
            kept.push(packet.id);
        }
        if undo.order.exists() {
            for batch in kept.chunks(BATCH) {
                batch.iter().for_each(|&id| queues.decide(undo.queue, id, true));
                queues.flush()?;
            }
            if !has_delivered {
                write_json(&undo.receipt, &kept.len())?;
                has_delivered = true;
            }
            kept.clear();
        }
        queues.wait(POLL_INTERVAL)?;
    }
}
