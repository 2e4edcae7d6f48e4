//! Compares each shortcut in isolation with the oracle.

use super::checker_of;
use super::oracle::{End, Spec, fuzz, history, is_linearizable, random_calls, rounds, show};
use super::other_models::{CounterSpec, ListSpec, QueueSpec, SetSpec};
use crate::linearizable::decide::{Decision, ObjectChecker, Reason};
use crate::linearizable::models::{Counter, FifoQueue, List, Set};
use crate::linearizable::object::Scope;
use crate::linearizable::reductions::Reductions;
use crate::linearizable::search::effort::Effort;
use crate::linearizable::search_checker::SearchChecker;
use crate::linearizable::shortcuts::counter_bounds;
use crate::linearizable::shortcuts::grow_only;
use crate::linearizable::shortcuts::queue_pairing;
use crate::linearizable::shortcuts::unique_queue;
use crate::linearizable::subhistory::{TimedOp, parse};
use crate::random::Random;
use crate::{Budget, Checker, Verdict};

/// Runs only the shortcut registered for the given effort.
struct Shortcuts<M: Reductions>(SearchChecker<M>, M, Effort);

impl<M: Reductions> ObjectChecker for Shortcuts<M> {
    fn model_name(&self) -> &str {
        self.1.name()
    }

    fn decide(&self, scope: Scope<'_>, _effort: Effort) -> Decision {
        let Scope { history, keyed, calls, .. } = scope;
        let parse = |&call: &u32| parse(&self.1, history, call, keyed).expect("an operation");
        let kept: Vec<TimedOp<M::Op>> = calls.iter().filter_map(parse).collect();
        let why = || Reason::Message("no shortcut".to_owned());
        let undecided = || Decision::Undecided { reached: 0, why: why(), retry: false };
        self.0.take_shortcut(scope, &kept, self.2).unwrap_or_else(undecided)
    }
}

#[test]
fn unique_queues_need_no_search() {
    let checker = Shortcuts(
        SearchChecker::new(FifoQueue).before_search(unique_queue::check),
        FifoQueue,
        Effort::Quick,
    );
    let direct: Box<dyn Checker> = checker_of(checker);
    fuzz("queue", &QueueSpec { unique: true, narrow: false }, &[("aspects", direct)], 11);
}

#[test]
fn unique_sets_and_lists_need_no_search() {
    let of_sets =
        Shortcuts(SearchChecker::new(Set).before_search(grow_only::check), Set, Effort::Quick);
    let of_lists =
        Shortcuts(SearchChecker::new(List).before_search(grow_only::check), List, Effort::Quick);
    fuzz("set", &SetSpec { unique: true }, &[("growing", checker_of(of_sets))], 10);
    fuzz("list", &ListSpec { unique: true }, &[("growing", checker_of(of_lists))], 10);
}

/// A queue checker that uses only the pairing search.
fn pairs() -> Box<dyn Checker> {
    let checker = SearchChecker::new(FifoQueue).if_hard(queue_pairing::check);
    let pairs = Shortcuts(checker, FifoQueue, Effort::Full { threads: 1 });
    checker_of(pairs)
}

#[test]
fn queue_pairing_agrees_with_brute_force() {
    for narrow in [false, true] {
        fuzz("queue", &QueueSpec { unique: false, narrow }, &[("pairs", pairs())], 11);
    }
}

#[test]
fn counter_bounds_agree_with_brute_force() {
    let effort = Effort::Full { threads: 1 };
    let checker =
        Shortcuts(SearchChecker::new(Counter).if_hard(counter_bounds::check), Counter, effort);
    let checker = checker_of(checker);
    for down in [false, true] {
        let spec = CounterSpec { down };
        let (mut refuted, mut illegal) = (0, 0);
        for round in 0..rounds() {
            let mut random = Random::new(round);
            let mut calls = random_calls(&spec, &mut random, 9, 30);
            for call in &mut calls {
                if random.chance(20) {
                    spec.corrupt(&mut call.op, &mut random);
                }
            }
            if !calls.iter().any(|call| call.end == End::Ok) {
                continue;
            }
            let history = history(&spec, &calls);
            let is_legal = is_linearizable(&spec, &calls);
            let is_refuted =
                checker.check(&history, &Budget::unlimited()).verdict == Verdict::Invalid;
            assert!(!is_legal || !is_refuted, "round {round}:\n{}", show(&history));
            refuted += u64::from(is_refuted);
            illegal += u64::from(!is_legal);
        }
        assert!(refuted > illegal / 4, "{refuted} of {illegal} are refuted");
    }
}
