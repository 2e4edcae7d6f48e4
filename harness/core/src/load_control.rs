//! The link between a scenario and the interpreter, through which the scenario sets the client load
//! and says how far it got.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::scenario::Load;

/// The state of the client load, shared by the interpreter and the one lane that directs a run.
#[derive(Debug, Clone, Default)]
pub struct LoadControl(watch::Sender<State>);

/// A load as the interpreter needs it, with its role resolved.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadOrder {
    /// The number of earlier orders, which tells an order from an equal one before it.
    pub number: u64,
    /// The load.
    pub load: Load,
    /// The nodes whose clients may invoke operations. `None` means all.
    pub nodes: Option<Vec<String>>,
}

/// A scenario's account of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScenarioProgress {
    /// The number of steps that were begun.
    pub steps_taken: usize,
    /// The positions of the steps that a walk skipped or gave up, from 0 and in order.
    pub steps_skipped: Vec<usize>,
    /// The reason why it ended before its last step, unless it is a walk whose time was up.
    pub unfinished: Option<String>,
    /// The faults that a walk left out because they cannot work on these nodes, with the reasons.
    pub unsupported: BTreeMap<String, String>,
}

#[derive(Debug, Default)]
struct State {
    order: LoadOrder,
    /// Whether the interpreter has carried out all of the order.
    drained: bool,
    progress: ScenarioProgress,
}

impl LoadControl {
    /// For the lane: replaces the load.
    pub fn set(&self, load: Load, nodes: Option<Vec<String>>) {
        self.0.send_modify(|state| {
            state.order = LoadOrder { number: state.order.number + 1, load, nodes };
            state.drained = false;
        });
    }

    /// For the lane: waits until an idle load has no operation in flight, or until all writes of a
    /// [`Load::Writes`] have been acknowledged.
    pub async fn drained(&self) {
        // This cannot fail while `self` keeps the channel open.
        let _ = self.0.subscribe().wait_for(|state| state.drained).await;
    }

    /// For the lane: updates its account.
    pub fn report(&self, change: impl FnOnce(&mut ScenarioProgress)) {
        self.0.send_modify(|state| change(&mut state.progress));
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

    /// Returns the lane's account.
    pub fn progress(&self) -> ScenarioProgress {
        self.0.borrow().progress.clone()
    }
}
