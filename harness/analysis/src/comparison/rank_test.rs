//! The exact Wilcoxon rank-sum test, also known as the Mann–Whitney test (Wilcoxon, 1945).
//!
//! The figures of runs are not normally distributed: a design loses either nothing or a thousand writes, and a
//! failover takes one election or two. So the test uses only their order. If two designs are alike, every way
//! to divide the runs between them is as likely as any other.
//!
//! Take five runs of each, where all of one design are above all of the other. Of the 252 divisions, only that
//! one and its mirror image are so extreme, and the p-value is 2/252. With three runs of each it is 2/20 at best,
//! however far apart they are.

/// The result of a two-sided test of two samples.
#[derive(Debug, Clone, Copy)]
pub(super) struct RankTest {
    /// The probability of so uneven a division if both samples have the same distribution.
    pub(super) p_value: f64,
    /// The smallest p-value that any division of the same values has.
    pub(super) least_p_value: f64,
    /// Whether the second sample has the higher ranks.
    pub(super) is_higher: bool,
}

impl RankTest {
    /// Tests two samples. The time grows with the fourth power of their size.
    pub(super) fn new(first: &[f64], second: &[f64]) -> Self {
        let all = [first, second].concat();
        // Equal values share the mean of their ranks, which is doubled so that it is whole.
        let doubled_rank = |value: &f64| {
            let below = all.iter().filter(|other| *other < value).count();
            let equal = all.iter().filter(|other| *other == value).count();
            2 * below + equal + 1
        };
        let divisions =
            divisions_by_sum(&Vec::from_iter(all.iter().map(doubled_rank)), second.len());
        let observed: usize = second.iter().map(doubled_rank).sum();
        let expected = second.len() * (all.len() + 1);

        let total: f64 = divisions.iter().sum();
        let share_as_far_as = |distance: usize| {
            let sums = (0..divisions.len()).filter(|sum| sum.abs_diff(expected) >= distance);
            sums.map(|sum| divisions[sum]).sum::<f64>() / total
        };
        let possible_sums = (0..divisions.len()).filter(|&sum| divisions[sum] > 0.0);
        let furthest = possible_sums.map(|sum| sum.abs_diff(expected)).max().unwrap_or(0);
        Self {
            p_value: share_as_far_as(observed.abs_diff(expected)),
            least_p_value: share_as_far_as(furthest),
            is_higher: observed > expected,
        }
    }
}

/// Returns, for each sum, the number of ways to choose `size` of the ranks so that they have that sum.
fn divisions_by_sum(ranks: &[usize], size: usize) -> Vec<f64> {
    let total: usize = ranks.iter().sum();
    let mut ways = vec![vec![0.0; total + 1]; size + 1];
    ways[0][0] = 1.0;
    let mut reachable = 0;
    for &rank in ranks {
        for chosen in (0..size).rev() {
            for sum in 0..=reachable {
                ways[chosen + 1][sum + rank] += ways[chosen][sum];
            }
        }
        reachable += rank;
    }
    ways.swap_remove(size)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Counts the pairs in which the second sample is higher, less those in which it is lower.
    fn lead(first: &[f64], second: &[f64]) -> i32 {
        let pairs = first.iter().flat_map(|a| second.iter().map(move |b| b.total_cmp(a) as i32));
        pairs.sum()
    }

    /// Tries every division of the values, and uses no ranks.
    fn brute_force(first: &[f64], second: &[f64]) -> f64 {
        let all = [first, second].concat();
        let masks =
            (0u32..1 << all.len()).filter(|mask| mask.count_ones() as usize == second.len());
        let is_as_extreme = |mask: &u32| {
            let side =
                |bit| (0..all.len()).filter(move |at| mask >> at & 1 == bit).map(|at| all[at]);
            lead(&Vec::from_iter(side(0)), &Vec::from_iter(side(1))).abs()
                >= lead(first, second).abs()
        };
        masks.clone().filter(is_as_extreme).count() as f64 / masks.count() as f64
    }

    proptest! {
        #[test]
        fn the_p_value_is_that_of_trying_every_division(
            first in prop::collection::vec((0..5u8).prop_map(f64::from), 1..6),
            second in prop::collection::vec((0..5u8).prop_map(f64::from), 1..6),
        ) {
            let test = RankTest::new(&first, &second);
            prop_assert!((test.p_value - brute_force(&first, &second)).abs() < 1e-9);
            prop_assert!(test.least_p_value <= test.p_value);
            prop_assert_eq!(test.is_higher, lead(&first, &second) > 0);
        }
    }
}
