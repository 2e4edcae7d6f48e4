//! Bisection with a test that shows a defect only some of the time.
//!
//! The defect is assumed to be in a range of builds that includes one end of the list, and to show
//! in each run of those with one unknown probability. A hit proves that a build has it, whereas a
//! clean run only makes that less likely. With uniform priors on the range's length and on the
//! probability, a range in which `h` runs hit and `m` did not has a posterior probability
//! proportional to the beta function B(h + 1, m + 1). The search runs the build about which it is
//! least sure, so a rare defect gets more runs than a frequent one.

use deposed_report::HitRate;

/// The hits that measure the rate before clean runs are weighed. After one lucky hit, a rare
/// defect would look frequent.
const HITS_MIN: u32 = 3;
/// The clean runs of each end after which the search gives up, if neither has had a hit.
const MISSES_MAX: u32 = 20;

/// The estimate from the runs so far. Builds are given by their positions in the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Estimate {
    /// Neither end has shown the defect.
    NotSeen,
    /// Both ends have it.
    Everywhere,
    /// It is in the build `bad`, and not in its neighbor `good`.
    Boundary { good: usize, bad: usize },
}

/// Returns the most probable estimate and its probability, given the rates of two or more builds.
pub(super) fn estimate(rates: &[HitRate]) -> (Estimate, f64) {
    let Some(order) = from_bad_end(rates) else { return (Estimate::NotSeen, 0.0) };
    let lengths = posterior(rates, &order).into_iter().enumerate();
    let (last, probability) = lengths.max_by(|a, b| a.1.total_cmp(&b.1)).unwrap_or_default();
    let boundary = order.get(last + 1).map(|&good| Estimate::Boundary { good, bad: order[last] });
    (boundary.unwrap_or(Estimate::Everywhere), probability)
}

/// Returns the build to run next, or `None` once an estimate has the probability `confidence`.
pub(super) fn next(rates: &[HitRate], confidence: f64) -> Option<usize> {
    let Some(order) = from_bad_end(rates) else {
        let end = [rates.len() - 1, 0].into_iter().min_by_key(|&end| rates[end].runs);
        return end.filter(|&end| rates[end].runs < MISSES_MAX);
    };
    let lengths = posterior(rates, &order);
    let is_certain = rates[order[order.len() - 1]].hits > 0;
    if is_certain {
        None
    } else if rates.iter().map(|rate| rate.hits).sum::<u32>() < HITS_MIN {
        Some(order[0])
    } else if lengths.iter().any(|&probability| probability > confidence) {
        None
    } else {
        let doubt = |step: usize| (lengths[step..].iter().sum::<f64>() - 0.5).abs();
        let undecided = (1..order.len()).filter(|&step| lengths[step - 1] > 0.0);
        undecided.min_by(|&a, &b| doubt(a).total_cmp(&doubt(b))).map(|step| order[step])
    }
}

/// Lists the builds, starting from an end that has shown the defect.
fn from_bad_end(rates: &[HitRate]) -> Option<Vec<usize>> {
    match (rates.first()?.hits, rates.last()?.hits) {
        (0, 0) => None,
        (0, _) => Some((0..rates.len()).rev().collect()),
        _ => Some((0..rates.len()).collect()),
    }
}

/// Returns, for each step along `order`, the probability that the defect ends after that build.
fn posterior(rates: &[HitRate], order: &[usize]) -> Vec<f64> {
    let hits: u32 = rates.iter().map(|rate| rate.hits).sum();
    let last_hit = order.iter().rposition(|&build| rates[build].hits > 0).unwrap_or(0);
    let (mut misses, mut weight, mut weights) = (0, 1.0, Vec::new());
    for (step, &build) in order.iter().enumerate() {
        for _ in rates[build].hits..rates[build].runs {
            // B(h + 1, m + 2) / B(h + 1, m + 1). All possible ranges share the misses up to the
            // last hit, whose factors are left out.
            if step > last_hit {
                weight *= f64::from(misses + 1) / f64::from(hits + misses + 2);
            }
            misses += 1;
        }
        weights.push(if step < last_hit { 0.0 } else { weight });
    }
    let total: f64 = weights.iter().sum();
    weights.into_iter().map(|weight| weight / total).collect()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Searches builds that show the defect with the given probabilities. Also returns the runs.
    fn search(chances: &[f64], seed: u64) -> (Estimate, u32) {
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let mut rates = vec![HitRate::default(); chances.len()];
        while let Some(build) = next(&rates, 0.95) {
            rates[build].record(random.random_bool(chances[build]));
        }
        (estimate(&rates).0, rates.iter().map(|rate| rate.runs).sum())
    }

    #[test]
    fn the_stated_confidence_holds_and_a_rarer_defect_gets_more_runs() {
        let mut effort = Vec::new();
        for chance in [1.0, 0.5, 0.2] {
            let (mut right, mut runs) = (0, 0);
            for seed in 0..1000 {
                let (first_new, is_fix) = (1 + seed as usize % 11, seed % 2 == 0);
                let has_defect = |build| (build < first_new) == is_fix;
                let chances =
                    Vec::from_iter((0..12).map(|b| if has_defect(b) { chance } else { 0.0 }));
                let [good, bad] = if is_fix { [0, 1] } else { [1, 0] }.map(|back| first_new - back);
                let (estimate, used) = search(&chances, seed);
                right += u32::from(estimate == Estimate::Boundary { good, bad });
                runs += used;
            }
            assert!(right >= 920, "{right} of 1000 at a rate of {chance}");
            effort.push(runs);
        }
        assert!(effort.is_sorted(), "{effort:?}");
    }

    #[test]
    fn a_list_without_a_boundary_is_reported_as_such() {
        assert_eq!(search(&[1.0; 5], 1).0, Estimate::Everywhere);
        assert_eq!(search(&[0.0, 1.0, 0.0], 1), (Estimate::NotSeen, 2 * MISSES_MAX));
    }

    #[test]
    fn the_probability_is_that_of_the_beta_function() {
        // B(4, 2) = 1/20 if only the first build has the defect, and B(4, 5) = 1/280 if both do.
        let (found, probability) =
            estimate(&[HitRate { hits: 3, runs: 4 }, HitRate { hits: 0, runs: 3 }]);
        assert_eq!(found, Estimate::Boundary { good: 1, bad: 0 });
        assert!((probability - 14.0 / 15.0).abs() < 1e-9, "{probability}");
    }
}
