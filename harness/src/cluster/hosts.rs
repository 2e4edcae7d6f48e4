//! Decides whether a command acts on a temporary lab or on the hosts of a cluster.
//!
//! Only this file reads `DEPOSED_CLUSTER`. Child processes do not inherit the variable: their parent
//! decides, and names the hosts in their input.

use std::path::Path;

use anyhow::anyhow;
use deposed_core::plan::ClusterPlan;
use deposed_lab::detached::CLUSTER_VARIABLE;

use crate::Failure;
use crate::cluster::inventory::{ClusterArgs, ControllerEnv, NodeSpec};

/// The nodes of a cluster that exists outside the command.
pub(crate) struct Hosts {
    /// The nodes as a plan records them.
    pub(crate) plan: ClusterPlan,
    /// The nodes with their logins.
    pub(crate) nodes: Vec<NodeSpec>,
}

impl Hosts {
    /// Chooses where a command acts, and names the hosts to `note`. `None` means a lab.
    ///
    /// `earlier` is the [origin](ClusterPlan::origin) of the nodes of what is repeated or resumed,
    /// or that of a lab for a suite that asks for labs.
    pub(crate) fn choose(
        flags: &ClusterArgs,
        lab_nodes: Option<u8>,
        earlier: Option<&str>,
        note: &dyn Fn(&str),
    ) -> Result<Option<Self>, Failure> {
        let variable = std::env::var_os(CLUSTER_VARIABLE).filter(|file| !file.is_empty());
        let chosen = decide(flags, lab_nodes, earlier, variable.as_deref().map(Path::new))?;
        let Some(chosen) = chosen else { return Ok(None) };
        let inventory = chosen.inventory(&ControllerEnv::here()).map_err(Failure::usage)?;
        inventory.notes.iter().for_each(|line| note(line));

        let nodes = Vec::from_iter(inventory.nodes.iter().map(|spec| spec.node.clone()));
        let names =
            Vec::from_iter(nodes.iter().map(|node| format!("{} ({})", node.name, node.addr)));
        let origin = chosen.origin();
        let source = if flags.name_a_cluster() { "" } else { " in DEPOSED_CLUSTER" };
        note(&format!("the hosts are {}, from {origin}{source}", names.join(", ")));
        let plan = ClusterPlan { origin, nodes, ..ClusterPlan::default() };
        Ok(Some(Self { plan, nodes: inventory.nodes }))
    }

    /// Lists the places in which the runs of a pool may be. `None` means a lab.
    pub(crate) fn places(pool: &[Self]) -> Vec<Option<&Self>> {
        if pool.is_empty() { vec![None] } else { pool.iter().map(Some).collect() }
    }

    /// Returns the logins of a place. A lab has none before it starts.
    pub(crate) fn nodes_of(place: Option<&Self>) -> &[NodeSpec] {
        place.map_or(&[], |hosts| &hosts.nodes)
    }
}

/// Returns the flags that name the cluster, or `None` for a lab. The user's flags come first, then
/// the place of the earlier run, and then the environment's `variable`.
fn decide(
    flags: &ClusterArgs,
    lab_nodes: Option<u8>,
    earlier: Option<&str>,
    variable: Option<&Path>,
) -> Result<Option<ClusterArgs>, Failure> {
    if flags.name_a_cluster() && lab_nodes.is_some() {
        return Err(Failure::usage(anyhow!(
            "--lab-nodes asks for a lab, but --cluster names hosts: pass only one"
        )));
    }
    if flags.name_a_cluster() {
        return Ok(Some(flags.clone()));
    }
    if lab_nodes.is_some() || earlier == Some(ClusterPlan::EMBEDDED) {
        return Ok(None);
    }
    let named = variable.map(|file| ClusterArgs { cluster: Some(file.into()), ..flags.clone() });
    // A plan may come from elsewhere, so it can confirm the user's cluster but never name one.
    match earlier {
        Some(origin) if named.as_ref().is_none_or(|named| named.origin() != origin) => {
            Err(Failure::usage(anyhow!(
                "this ran on a cluster ({origin}): say where to go on, with --cluster or, for a \
                 single run, --lab-nodes"
            )))
        }
        _ => Ok(named),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_outrank_the_earlier_run_which_outranks_the_environment() {
        let none = &ClusterArgs::default();
        let file = &ClusterArgs { cluster: Some("/flag".into()), ..none.clone() };
        let lab = Some(ClusterPlan::EMBEDDED);
        let set = Some(Path::new("/team"));
        for (flags, lab_nodes, earlier, variable, expected) in [
            (none, None, None, None, "lab"),
            (none, None, None, set, "/team"),
            (none, Some(2), None, set, "lab"),
            (none, Some(2), Some("/team"), set, "lab"),
            (file, None, lab, set, "/flag"),
            (file, Some(2), None, None, "refused"),
            (none, None, lab, set, "lab"),
            (none, None, Some("/team"), set, "/team"),
            (none, None, Some("/standing-lab"), set, "refused"),
            (none, None, Some("/team"), None, "refused"),
        ] {
            let place = match decide(flags, lab_nodes, earlier, variable) {
                Ok(chosen) => chosen.map_or("lab".into(), |chosen| chosen.origin()),
                Err(_) => "refused".into(),
            };
            assert_eq!(place, expected, "{flags:?} {lab_nodes:?} {earlier:?} {variable:?}");
        }
    }
}
