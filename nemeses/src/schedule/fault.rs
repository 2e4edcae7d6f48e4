//! A fault as the user specified it, with the nemesis that carries it out.

use deposed_core::{FaultContext, FaultError, FaultFamily, FaultSpec, NemesisHooks, Target};

use crate::footprint::Footprint;
use crate::kind::{AT_CRASH_POINTS, NemesisKind};

/// A parsed fault specification with its nemesis.
pub(crate) struct Fault {
    pub(crate) spec: FaultSpec,
    pub(crate) kind: NemesisKind,
    pub(crate) nemesis: Box<dyn NemesisHooks>,
    /// Whether the fault is limited to some services, or to some ports.
    pub(crate) is_partial: bool,
}

impl Fault {
    /// Checks that the fault is allowed and can work, and notes what the nodes have shown of its effect.
    pub(crate) async fn prepare(&mut self, cx: &FaultContext) -> crate::Result<()> {
        crate::members::ensure_allowed(cx, self.kind.disturbance).await?;
        self.nemesis.prepare(cx).await?;
        self.kind.disturbance = self.nemesis.disturbance(self.kind.disturbance);
        Ok(())
    }

    pub(super) const fn footprint(&self) -> Footprint {
        self.kind.footprint(&self.spec)
    }

    /// Returns whether every injection is known to hit every node.
    pub(super) fn hits_all_nodes(&self) -> bool {
        let is_storm = self.kind.family() == FaultFamily::Storm;
        self.spec
            .target
            .as_ref()
            .map_or(is_storm || self.kind.abilities.hits_cluster, |target| *target == Target::All)
    }

    /// Names what the fault needs of the nodes: its kind, and whether it traces the store.
    pub(super) fn need(&self) -> String {
        let suffix = if self.spec.trigger.is_some() { AT_CRASH_POINTS } else { "" };
        format!("{}{suffix}", self.kind.name)
    }

    /// Prefixes a refusal with the specification that caused it.
    pub(super) fn qualify(&self, error: FaultError) -> FaultError {
        match error {
            FaultError::Unsupported(reason) => {
                FaultError::Unsupported(format!("{}: {reason}", self.spec))
            }
            other => other,
        }
    }
}
