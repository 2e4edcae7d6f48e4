//! The list of all primitives, and dispatch to them.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::primitive::{Observation, Primitive};
use crate::{Result, StateDir};

/// Generates the [`Spec`] and [`Undo`] enums. Both serialize as `{"stop": {...}}` and so on.
macro_rules! primitives {
    ($($(#[$doc:meta])* $name:ident($primitive:ty),)*) => {
        /// A fault to inject on a node.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Spec { $($(#[$doc])* $name($primitive),)* }

        /// The undo record of a [`Spec`].
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Undo { $($(#[$doc])* $name(<$primitive as Primitive>::Undo),)* }

        impl Spec {
            /// See [`Primitive::plan`].
            pub(crate) fn plan(&self, state: &StateDir) -> Result<Undo> {
                match self { $(Self::$name(primitive) => Ok(Undo::$name(primitive.plan(state)?)),)* }
            }

            /// See [`Primitive::apply`].
            pub(crate) fn apply(&self, undo: &Undo) -> Result<()> {
                match (self, undo) {
                    $((Self::$name(primitive), Undo::$name(undo)) => primitive.apply(undo),)*
                    _ => Err(mismatch()),
                }
            }

            /// See [`Primitive::fire`].
            pub(crate) fn fire(&self, undo: &Undo) -> Result<()> {
                match (self, undo) {
                    $((Self::$name(primitive), Undo::$name(undo)) => primitive.fire(undo),)*
                    _ => Err(mismatch()),
                }
            }

            /// See [`Primitive::hold`].
            pub(crate) fn hold(&self, undo: &Undo, ready: &Path) -> Result<()> {
                match (self, undo) {
                    $((Self::$name(primitive), Undo::$name(undo)) => primitive.hold(undo, ready),)*
                    _ => Err(mismatch()),
                }
            }

            /// See [`Primitive::prove`].
            pub(crate) fn prove(&self, undo: &Undo) -> Result<Observation> {
                match (self, undo) {
                    $((Self::$name(primitive), Undo::$name(undo)) => primitive.prove(undo),)*
                    _ => Err(mismatch()),
                }
            }

            /// See [`Primitive::HELD`].
            pub(crate) const fn held(&self) -> bool {
                match self { $(Self::$name(_) => <$primitive as Primitive>::HELD,)* }
            }

            /// See [`Primitive::SURVIVES_REBOOT`].
            pub(crate) const fn survives_reboot(&self) -> bool {
                match self { $(Self::$name(_) => <$primitive as Primitive>::SURVIVES_REBOOT,)* }
            }
        }

        impl Undo {
            /// See [`Primitive::release`].
            pub(crate) fn release(&self) -> Result<()> {
                match self { $(Self::$name(undo) => <$primitive as Primitive>::release(undo),)* }
            }

            /// See [`Primitive::accept`].
            pub(crate) fn accept(&self) -> Result<()> {
                match self { $(Self::$name(undo) => <$primitive as Primitive>::accept(undo),)* }
            }

            /// See [`Primitive::undo`].
            pub(crate) fn undo(&self) -> Result<()> {
                match self { $(Self::$name(undo) => <$primitive as Primitive>::undo(undo),)* }
            }

            /// See [`Primitive::prove_undone`].
            pub(crate) fn prove_undone(&self) -> Result<Observation> {
                match self { $(Self::$name(undo) => <$primitive as Primitive>::prove_undone(undo),)* }
            }
        }
    };
}

primitives! {
    /// Pauses processes with SIGSTOP.
    Stop(crate::process::stop::Stop),
    /// Journals the steps that heal a fault if the controller does not.
    UndoSteps(crate::undo_steps::UndoSteps),
    /// Gives processes clocks of their own.
    Timekeeper(crate::clock::Timekeeper),
    /// Moves those clocks.
    Clock(crate::clock::Clock),
    /// Skews the machine's wall clock.
    SystemClock(crate::clock::system::SystemClock),
    /// Processes are killed (SIGKILL), and later started again.
    Kill(crate::process::kill::Kill),
    /// Lists the crash points of services, acts at one, or fails or delays their I/O.
    Trace(crate::trace::Trace),
    /// Packets from some addresses are dropped or refused.
    Cut(crate::network::cut::Cut),
    /// An entry in the table of links, which delays, keeps or drops single packets.
    Links(crate::network::links::fault::LinkFault),
    /// The process that supervises a store is killed or stopped, alone.
    Supervisor(crate::process::supervisor::Supervisor),
    /// The power of a disk is cut, and its store is down until it is undone.
    PowerCut(crate::disk::PowerCut),
    /// A disk is full.
    DiskFull(crate::disk::DiskFull),
    /// A store's data is damaged or gone, and the store is down until that is undone.
    Damage(crate::disk::Damage),
}

fn mismatch() -> crate::AgentError {
    crate::AgentError::new("read a record", "the undo record belongs to a different fault")
}
