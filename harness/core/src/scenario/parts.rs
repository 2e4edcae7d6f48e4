//! The parts of a long scenario, which can be replayed without the rest.

use std::ops::Range;

use super::{Condition, Scenario, Step};

impl Scenario {
    /// Splits the steps into stretches: the shortest runs of steps that begin by choosing a victim,
    /// and that no later step refers to. The cluster is healed between two stretches.
    pub fn stretches(&self) -> Vec<Range<usize>> {
        // The last step that heals or waits for each injection.
        let mut needed_until = Vec::from_iter(0..self.steps.len());
        for (position, step) in self.steps.iter().enumerate() {
            let names = match step {
                Step::Heal { name } => vec![name.as_str()],
                Step::Wait { any, .. } => any.iter().filter_map(Condition::injection).collect(),
                _ => Vec::new(),
            };
            for injection in names.into_iter().filter_map(|name| self.injection(name, position)) {
                needed_until[injection] = position;
            }
        }
        let (mut stretches, mut start, mut open_until) = (Vec::new(), 0, 0);
        for (position, step) in self.steps.iter().enumerate() {
            if matches!(step, Step::Victim(_)) && position > open_until {
                stretches.push(start..position);
                start = position;
            }
            open_until = open_until.max(needed_until[position]);
        }
        stretches.push(start..self.steps.len());
        stretches
    }

    /// Returns the scenario with only the steps at the positions for which `keep` is true. Steps that
    /// heal or wait for a removed injection go with it.
    #[must_use]
    pub fn keeping(&self, keep: impl Fn(usize) -> bool) -> Self {
        let kept = |(position, step): (usize, &Step)| {
            let is_removed =
                |name: &str| self.injection(name, position).is_some_and(|at| !keep(at));
            match step {
                _ if !keep(position) => None,
                Step::Heal { name } if is_removed(name) => None,
                Step::Wait { any, within } => {
                    let mut any = any.clone();
                    any.retain(|condition| !condition.injection().is_some_and(is_removed));
                    (!any.is_empty()).then_some(Step::Wait { any, within: *within })
                }
                _ => Some(step.clone()),
            }
        };
        Self { steps: self.steps.iter().enumerate().filter_map(kept).collect(), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::scenario;

    #[test]
    fn a_stretch_ends_only_where_no_fault_is_active() {
        let walk = scenario(json!([
            { "victim": "leader" },
            { "inject": "kill:victim", "name": "a" },
            { "victim": "leader" },
            { "inject": "kill:victim", "name": "b" },
            { "heal": "a" },
            { "heal": "b" },
            { "wait": "writes:1" },
            { "victim": "follower" },
            { "inject": "compact:victim" },
            { "victim": "follower" },
            { "wait": "done:compact:victim" },
        ]));
        assert_eq!(walk.stretches(), [0..7, 7..11]);
        assert_eq!(walk.keeping(|at| at >= 7).errors(), [""; 0]);
    }
}
