//! The condition `turn`: a node has to serve without the peers that could repair it.
//!
//! A healthy peer repairs what a node that returns has lost. So a fault of its storage counts only if it
//! is then relied on in this way:
//!
//! ```text
//! spare    ──×                        ┌── has only the victim to learn from
//! victim   ────── fault ──────×───────┴──
//! partner  ─────────────────×               ┌──
//! ```

/// The faults that were active after one step.
#[derive(Debug, Clone, Default)]
pub(super) struct Snapshot {
    /// The nodes that they kept entirely out of the cluster.
    pub(super) absent: Vec<String>,
    /// The positions of the injections that had not been healed.
    pub(super) unhealed: Vec<usize>,
}

/// Checks that the `hit` nodes of the injection at `position` are back, and have since met no peer that
/// saw what they had. `since` begins just before that injection and ends now.
///
/// # Errors
/// The reason why they have not.
pub(super) fn check(
    since: &[Snapshot],
    position: usize,
    hit: &[String],
    members: &[String],
) -> Result<(), String> {
    let Some(now) = since.last().filter(|now| !now.unhealed.contains(&position)) else {
        return Err("the fault has not been healed".into());
    };
    if let Some(node) = hit.iter().find(|node| now.absent.contains(node)) {
        return Err(format!("{node} is not back"));
    }
    let peers = members.iter().filter(|node| !hit.contains(node));
    let (partners, spares): (Vec<_>, Vec<_>) = peers.partition(|node| now.absent.contains(node));
    let has_partner = |then: &Snapshot| partners.iter().any(|node| !then.absent.contains(node));
    let Some(last_with_partner) = since.iter().rposition(has_partner) else {
        return Err("no peer went away after the fault".into());
    };
    if !since[last_with_partner + 1].unhealed.contains(&position) {
        return Err("the fault was healed before the peers went away".into());
    }
    let until_then = &since[..=last_with_partner + 1];
    match spares.iter().find(|node| until_then.iter().any(|then| !then.absent.contains(node))) {
        Some(node) => {
            Err(format!("{node} was not away for the whole time, and could repair the node"))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word has the absent nodes after one step, and a `!` while the fault on `v` is not healed.
    fn has_turn(script: &str) -> bool {
        let nodes =
            |word: &str| word.chars().filter(char::is_ascii_alphabetic).map(String::from).collect();
        let snapshot = |word: &str| Snapshot {
            absent: nodes(word),
            unhealed: Vec::from_iter(word.contains('!').then_some(0)),
        };
        let members: Vec<String> = nodes("vsp");
        check(&Vec::from_iter(script.split(' ').map(snapshot)), 0, &members[..1], &members).is_ok()
    }

    #[test]
    fn a_node_has_its_turn_only_with_peers_that_never_saw_its_data() {
        assert!(has_turn("s sv! svp! vp! p"));
        assert!(has_turn("s s! sp! svp! svp p"));
        for script in [
            "- v! vp! p",
            "s sv! v! vp! p",
            "s sv! s sp p",
            "s sv! s -",
            "s sv! svp! vp!",
            "s s! sp! vp",
        ] {
            assert!(!has_turn(script), "{script}");
        }
    }
}
