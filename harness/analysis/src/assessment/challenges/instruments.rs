//! Withholds the challenges that rely on an [`Instrument`] which does not work.
//!
//! A validation learns of such an instrument from its controls. A plain run adds no faults for that, but its
//! own evidence may contradict the client. Say that a client's driver sends everything to the primary, and
//! its replies name no server. Its reads then seem to come from a replica that is cut off, and to be fresh.
//! The same holds if its replies name the wrong server.

use std::collections::BTreeSet;

use deposed_checkers::Guarantee;
use deposed_core::{FaultFamily, Function, Instrument};
use deposed_history::{Call, Server};

use super::accesses::Access;
use super::window::{Challenged, FaultWindow, State, require};
use crate::Assessment;
use crate::stale_writes::is_write_of_holder;

/// The instruments that are known not to work.
pub(super) struct FailedInstruments(BTreeSet<Instrument>);

impl FailedInstruments {
    pub(super) fn of(
        assessment: &Assessment<'_>,
        accesses: &[Access<'_>],
        windows: &[FaultWindow<'_>],
    ) -> Self {
        let mut failed = assessment.run.plan.system.failed_instruments.clone();
        if client_hides_server(assessment, accesses, windows) {
            failed.insert(Instrument::Client);
        }
        Self(failed)
    }

    /// Fails if a fault can challenge a guarantee only through one of these instruments.
    pub(super) fn allow(&self, guarantee: Guarantee, window: &FaultWindow<'_>) -> Challenged {
        use Guarantee::{
            ChangeEvents, Convergence, CounterBounds, Integrity, Isolation, Linearizability,
            LinearizableReads, OneLeader,
        };
        let asks_node_that_was_hit = matches!(
            guarantee,
            LinearizableReads
                | Linearizability
                | Isolation
                | CounterBounds
                | Integrity
                | ChangeEvents
                | OneLeader
        );
        let acts_on_data = window.family == FaultFamily::Damage
            || window.strikes_storage
                && matches!(window.family, FaultFamily::Disk | FaultFamily::PowerLoss);
        for &instrument in &self.0 {
            let relies_on_it = match instrument {
                Instrument::Client => asks_node_that_was_hit,
                Instrument::Data => acts_on_data,
                Instrument::Digest => guarantee == Convergence,
                Instrument::Primaries => guarantee == OneLeader,
            };
            require(!relies_on_it, missing_instrument(instrument))?;
        }
        Ok(())
    }
}

/// Returns the condition that a challenge misses without an instrument.
pub(crate) const fn missing_instrument(instrument: Instrument) -> &'static str {
    match instrument {
        Instrument::Client => {
            "the client cannot be trusted to stay with its node or to name its server"
        }
        Instrument::Data => "`data` has not passed its control",
        Instrument::Digest => "the digest has not passed its control",
        Instrument::Primaries => "[primaries] has not passed its control",
    }
}

/// Returns whether the history contradicts what the client says, or leaves unsaid, about its servers.
fn client_hides_server(
    assessment: &Assessment<'_>,
    accesses: &[Access<'_>],
    windows: &[FaultWindow<'_>],
) -> bool {
    let history = assessment.run.history;
    let system = &assessment.run.plan.system;
    let named_server = |call: &Call| Server::of(history.op(call.last_event())).map(|of| of.node);
    let names_no_server = |call: &Call| named_server(call).is_none();
    // A Service may lead to any member.
    let has_service = system.service.is_some();
    if has_service && history.calls().iter().all(names_no_server) {
        return true;
    }
    // A store that allows stale reads may well commit on a node that is alone.
    let needs_peers = system.guarantees.linearizable_reads && !has_service;
    if needs_peers && assessment.isolated_writes().iter().any(|(_, call)| names_no_server(call)) {
        return true;
    }
    let mut pauses = windows.iter().filter(|window| window.state == State::Paused);
    pauses.any(|pause| {
        let paused = pause.fault.map(|fault| fault.absent_nodes()).unwrap_or_default();
        let later =
            &accesses[accesses.partition_point(|access| access.time.from <= pause.during.from)..];
        later.iter().take_while(|access| access.time.from < pause.during.to).any(|access| {
            // A client may answer these from what its node has pushed to it before.
            let may_be_buffered =
                matches!(access.function, Some(Function::Watch | Function::Dequeue));
            let server = named_server(&access.call).or((!has_service).then_some(access.node));
            access.succeeded()
                && !may_be_buffered
                && !is_write_of_holder(history, &access.call)
                && access.time.to < pause.during.to
                && server.is_some_and(|server| paused.contains(&server))
        })
    })
}
