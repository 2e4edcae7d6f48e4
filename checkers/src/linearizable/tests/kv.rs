//! Compares the `kv` shortcut and search with the oracle.

use super::oracle::{fuzz, history, is_linearizable, random_calls, rounds, show};
use super::other_models::KvSpec;
use crate::linearizable::models::{Kv, KvOp};
use crate::linearizable::shortcuts::ShortcutResult;
use crate::linearizable::shortcuts::kv;
use crate::linearizable::subhistory::{TimedOp, parse};
use crate::random::Random;
use crate::{Budget, Checker, Linearizable, ModelKind};

fn checkers() -> [(&'static str, Box<dyn Checker>); 2] {
    [
        ("product", Box::new(Linearizable::new(ModelKind::Kv))),
        ("search", Box::new(Linearizable::with_model(Kv).keyed(true))),
    ]
}

#[test]
fn unique_appends_agree_with_brute_force() {
    fuzz("kv, unique, no puts", &KvSpec { unique: true, puts: false }, &checkers(), 8);
}

#[test]
fn unique_kv_agrees_with_brute_force() {
    fuzz("kv, unique", &KvSpec { unique: true, puts: true }, &checkers(), 8);
}

/// Strings with ambiguous decompositions.
#[test]
fn small_kv_agrees_with_brute_force() {
    fuzz("kv, small", &KvSpec { unique: false, puts: true }, &checkers(), 8);
}

#[test]
fn the_kv_shortcut_is_sound_and_decides_unique_writes() {
    for unique in [true, false] {
        let spec = KvSpec { unique, puts: true };
        let mut decided = 0;
        for round in 0..2 * rounds() {
            let mut random = Random::new(round);
            let size = 1 + random.below(9) as usize;
            let info = [0, 10, 40][random.below(3) as usize];
            let calls = random_calls(&spec, &mut random, size, info);
            let history = history(&spec, &calls);
            let kept = (0..history.calls().len() as u32)
                .filter_map(|call| parse(&Kv, &history, call, true).expect("an operation"));
            let kept: Vec<TimedOp<KvOp>> = kept.collect();
            let legal = is_linearizable(&spec, &calls);
            let result = kv::check(&kept, &Budget::unlimited());
            let is_true = match result {
                ShortcutResult::Legal => legal,
                ShortcutResult::Undecided => !unique,
                _ => !legal,
            };
            assert!(is_true, "round {round}: {result:?}, legal: {legal}\n{}", show(&history));
            decided += u64::from(!matches!(result, ShortcutResult::Undecided));
        }
        assert!(decided > rounds() / 2, "{decided} decided");
    }
}
