//! The link between the executor and the interpreter, through which experiments direct the clients.

use std::time::Duration;

use tokio::sync::watch;

use crate::scenario::{Load, Shortfall};

/// The state of the client load, shared by the interpreter and the executor.
#[derive(Debug, Clone, Default)]
pub struct LoadControl(watch::Sender<State>);

/// The executor's current instructions to the clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadOrder {
    /// The number of earlier loads and inspections, which tells one from an equal one before it.
    pub number: u64,
    /// The load.
    pub load: Load,
    /// The nodes whose clients may invoke operations. `None` means all.
    pub nodes: Option<Vec<String>>,
    /// The workloads whose clients may invoke operations. Empty means all.
    pub workloads: Vec<String>,
    /// Whether a fault has struck since the last checkpoint.
    pub is_disturbed: bool,
    /// The inspection that a checkpoint waits for.
    pub inspection: Option<InspectionKind>,
    /// Whether the time for that inspection is up. It goes on while it makes progress.
    pub is_inspection_due: bool,
}

/// The part of a checkpoint that takes clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InspectionKind {
    /// Reads of old keys through each node, and then writes and requests for expired locks.
    Service {
        /// The time by which the store may free a lock later than its lease says.
        lock_grace: Duration,
    },
    /// The same reads through each node while writes pause, until the answers agree.
    Agreement,
    /// The workload's [final operations](crate::Generators::final_phase).
    FinalOperations,
    /// The workload's [reads of everything](crate::Generators::read_back) that it has written.
    ReadBack,
}

/// The result of a [`InspectionKind`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InspectionReport {
    /// The duties that the store did not meet, or not within the recovery time.
    pub shortfalls: Vec<Shortfall>,
    /// The duties that no request put to the test, or that were not met and may not be owed.
    pub unasked: Vec<crate::scenario::Duty>,
    /// Whether the store gave any answer that shows what the inspection is for.
    pub has_evidence: bool,
}

#[derive(Debug, Default)]
struct State {
    order: LoadOrder,
    /// Whether the interpreter has carried out all of the order.
    drained: bool,
    report: Option<InspectionReport>,
    have_clients_stopped: bool,
    /// The operations in flight whose reply must not be lost.
    fragile: usize,
}

impl LoadControl {
    /// For the executor: replaces the load, and ends any inspection.
    pub fn set(&self, load: Load, nodes: Option<Vec<String>>) {
        self.replace(load, nodes, None);
    }

    fn replace(&self, load: Load, nodes: Option<Vec<String>>, inspection: Option<InspectionKind>) {
        self.0.send_modify(|state| {
            let number = state.order.number + 1;
            let earlier = std::mem::take(&mut state.order);
            state.order =
                LoadOrder { number, load, nodes, inspection, is_inspection_due: false, ..earlier };
            state.drained = false;
            state.report = None;
        });
    }

    /// For the executor: lets only the clients of some workloads work, or all if the list is empty.
    pub fn focus_on(&self, workloads: &[String]) {
        self.0.send_modify(|state| state.order.workloads = workloads.to_vec());
    }

    /// For the executor: says that a fault is about to strike, and waits for the [fragile](Self::begin_fragile)
    /// operations in flight.
    pub async fn disturb(&self) {
        self.0.send_modify(|state| state.order.is_disturbed = true);
        let is_safe = |state: &State| state.fragile == 0 || state.have_clients_stopped;
        let _ = self.0.subscribe().wait_for(is_safe).await;
    }

    /// For the executor: says that the checkpoint after the faults is over.
    pub fn calm_down(&self) {
        self.0.send_modify(|state| state.order.is_disturbed = false);
    }

    /// For the interpreter: asks to invoke an operation that cannot be judged if a fault takes its reply, such as a
    /// dequeue without an acknowledgement. Returns false if it has to wait for the next checkpoint.
    pub fn begin_fragile(&self) -> bool {
        self.0.send_if_modified(|state| {
            state.fragile += usize::from(!state.order.is_disturbed);
            !state.order.is_disturbed
        })
    }

    /// For the interpreter: says that such an operation has ended.
    pub fn end_fragile(&self) {
        self.0.send_modify(|state| state.fragile -= 1);
    }

    /// For the executor: waits until an idle load has no operation in flight, or until all writes of a
    /// [`Load::Writes`] have been acknowledged.
    pub async fn drained(&self) {
        // This cannot fail while `self` keeps the channel open.
        let _ = self.0.subscribe().wait_for(|state| state.drained).await;
    }

    /// For the executor: has the clients make an inspection, and then go on with the normal load, or idle after a read-back. After `limit` it
    /// ends unless it is making progress. Only the clients of `nodes` take part, or all for `None`. Returns `None` if
    /// they have stopped.
    pub async fn inspect(
        &self,
        inspection: InspectionKind,
        nodes: Option<Vec<String>>,
        limit: Duration,
    ) -> Option<InspectionReport> {
        let is_read_back =
            matches!(inspection, InspectionKind::FinalOperations | InspectionKind::ReadBack);
        let load = if is_read_back { Load::Idle } else { Load::Normal };
        self.replace(load, nodes, Some(inspection));
        let mut changes = self.0.subscribe();
        let is_over = |state: &State| state.report.is_some() || state.have_clients_stopped;
        if tokio::time::timeout(limit, changes.wait_for(is_over)).await.is_err() {
            self.0.send_modify(|state| state.order.is_inspection_due = true);
        }
        let report = changes.wait_for(is_over).await.ok()?.report.clone();
        self.set(load, None);
        report
    }

    /// For the executor: waits until the clients have stopped for good.
    pub async fn clients_stopped(&self) {
        let _ = self.0.subscribe().wait_for(|state| state.have_clients_stopped).await;
    }

    /// Returns the latest order.
    pub fn order(&self) -> LoadOrder {
        self.0.borrow().order.clone()
    }

    /// For the interpreter: says that the order with this number has been carried out.
    pub fn confirm(&self, number: u64) {
        self.0.send_if_modified(|state| {
            state.order.number == number && !std::mem::replace(&mut state.drained, true)
        });
    }

    /// For the interpreter: delivers the result of the inspection in the order with this number.
    pub fn report(&self, number: u64, report: InspectionReport) {
        self.0.send_modify(|state| {
            if state.order.number == number {
                state.report = Some(report);
            }
        });
    }

    /// For the interpreter: says that the clients invoke nothing more.
    pub fn stop_clients(&self) {
        self.0.send_if_modified(|state| !std::mem::replace(&mut state.have_clients_stopped, true));
    }
}
