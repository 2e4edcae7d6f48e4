//! Checks the targets of faults against a cluster.

use deposed_core::{InputError, Target};

use crate::syntax::unknown;

/// Returns a target that selects among `nodes`, with its names sorted.
///
/// # Errors
/// If it consists of links, a name is unknown or repeated, or `minority` is asked of fewer than three nodes.
pub(crate) fn among(target: &Target, nodes: &[String]) -> Result<Target, InputError> {
    let keywords = Target::KEYWORDS.map(|keyword| keyword.0);
    match target {
        Target::Minority if nodes.len() < 3 => {
            Err(format!("a minority needs at least 3 nodes, not {}", nodes.len()).into())
        }
        Target::Nodes(names) => Ok(Target::Nodes(node_list(names, nodes, &keywords)?)),
        Target::Between(_) | Target::Shape(_) => {
            Err(unknown_target(&target.to_string(), nodes, &keywords).into())
        }
        other => Ok(other.clone()),
    }
}

/// Checks the names of nodes and sorts them. `keywords` are suggested in errors.
pub(crate) fn node_list(
    names: &[String],
    nodes: &[String],
    keywords: &[&str],
) -> Result<Vec<String>, String> {
    let mut sorted = Vec::new();
    for name in names {
        if !nodes.contains(name) {
            return Err(unknown_target(name, nodes, keywords));
        }
        if sorted.contains(name) {
            return Err(format!("{name} is named twice"));
        }
        sorted.push(name.clone());
    }
    sorted.sort();
    Ok(sorted)
}

/// Builds the error for a target that a fault does not take.
pub(crate) fn unknown_target(word: &str, nodes: &[String], keywords: &[&str]) -> String {
    unknown("target", word, keywords.iter().copied().chain(nodes.iter().map(String::as_str)))
}

#[cfg(test)]
pub(crate) mod tests {
    use deposed_core::{ClusterView, TargetBias};

    /// Returns a healthy cluster of `n` nodes that `n1` leads.
    pub(crate) fn view(n: usize, bias: TargetBias) -> ClusterView {
        let nodes: Vec<String> = (1..=n).map(|i| format!("n{i}")).collect();
        ClusterView {
            available: nodes.clone(),
            primaries: nodes[..1].to_vec(),
            nodes,
            bias,
            ..ClusterView::default()
        }
    }
}
