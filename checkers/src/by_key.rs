//! An adapter that applies a single-object checker to each key of a history.

use std::cmp::Reverse;

use deposed_history::fencing::final_phase;
use deposed_history::{History, Outcome, Position};

use crate::analysis::counted;
use crate::linearizable::{CallId, Object, Objects, split, without_key};
use crate::waiving::Without;
use crate::{Analysis, Budget, Checker, Figures, Undecided, Verdict, Waived};

/// The number of keys whose findings are listed, worst first. All are counted.
const OBJECTS_MAX: usize = 32;

/// Checks each key of a keyed history independently, and any other history as a whole.
pub(crate) struct ByKey<C> {
    pub(crate) checker: C,
    /// Treat values as `[key, value]` pairs even if the history's header does not say so.
    pub(crate) keyed: bool,
}

impl<C: Checker> Checker for ByKey<C> {
    fn name(&self) -> &str {
        self.checker.name()
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        if !self.keyed && !history.header().keyed {
            return self.checker.check(history, budget);
        }
        let Objects { mut objects, keyless } = split(history, true);
        let has_succeeded = |id: &CallId| id.call(history).outcome() == Outcome::Ok;
        objects.retain(|object| object.calls.iter().any(has_succeeded));
        if objects.is_empty() {
            let vacuous = Undecided::untested(history, "no operation on a key succeeded");
            return Analysis::unknown(self.name(), "no keys", vacuous);
        }
        let mut found = Totals::default();
        let final_phase = final_phase(history);
        for object in &objects {
            found.add(analyze(&self.checker, history, object, final_phase, budget));
        }
        found.finish(self.checker.name(), without_key(history, &keyless))
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        ByKey { checker: Without(&self.checker, waived), keyed: self.keyed }.check(history, budget)
    }
}

/// Checks one key and translates positions back to the whole history.
fn analyze(
    checker: &impl Checker,
    history: &History,
    object: &Object,
    final_phase: Option<Position>,
    budget: &Budget,
) -> Analysis {
    let key = object.key.as_ref().map(ToString::to_string).unwrap_or_default();
    let calls = object.calls.iter().map(|id| id.call(history));
    let mut positions: Vec<Position> =
        calls.flat_map(|call| [Some(call.invocation()), call.completion()]).flatten().collect();
    positions.extend(final_phase);
    positions.sort_unstable();
    let mut analysis = checker.check(&history.object(&positions), budget);
    let place = |position: &mut Position| *position = positions[position.index()];
    analysis.figures.lost_writes.iter_mut().for_each(place);
    let permitted = analysis.figures.permitted.values_mut().flat_map(|found| &mut found.examples);
    for anomaly in analysis.anomalies.iter_mut().chain(permitted) {
        anomaly.set_key(&key);
        anomaly.positions_mut().for_each(place);
    }
    for Undecided { key: of, window, .. } in &mut analysis.undecided {
        *of = Some(key.clone());
        place(&mut window.0);
        place(&mut window.1);
    }
    analysis
}

/// The combined results of all keys.
#[derive(Default)]
struct Totals {
    keys: usize,
    invalid: usize,
    unknown: usize,
    anomaly_count: u64,
    figures: Figures,
    /// The worst keys, in order of first use.
    listed: Vec<Analysis>,
}

impl Totals {
    fn add(&mut self, mut analysis: Analysis) {
        let total = &mut self.figures;
        let figures = std::mem::take(&mut analysis.figures);
        total.acknowledged_writes += figures.acknowledged_writes;
        total.lost_writes.extend(figures.lost_writes);
        total.loss_windows.extend(figures.loss_windows);
        for (total, more) in
            [(&mut total.violations, figures.violations), (&mut total.permitted, figures.permitted)]
        {
            for (name, found) in more {
                total.entry(name).and_modify(|known| known.count += found.count).or_insert(found);
            }
        }
        self.keys += 1;
        self.invalid += usize::from(analysis.verdict == Verdict::Invalid);
        self.unknown += usize::from(analysis.verdict == Verdict::Unknown);
        self.anomaly_count += analysis.anomaly_count;
        if self.listed.len() == OBJECTS_MAX {
            let verdicts = self.listed.iter().map(|other| other.verdict);
            // Evict the last of the keys with the best verdict.
            let least = verdicts.enumerate().min_by_key(|&(at, verdict)| (verdict, Reverse(at)));
            let Some((at, _)) = least.filter(|(_, verdict)| *verdict < analysis.verdict) else {
                return;
            };
            self.listed.remove(at);
        }
        self.listed.push(analysis);
    }

    fn finish(mut self, checker: &str, keyless: Option<Undecided>) -> Analysis {
        let of = counted(self.keys, "key");
        let summary = match (self.invalid, self.unknown) {
            (0, 0) => format!("{of}, all valid"),
            (invalid, 0) => format!("{of}, {invalid} with violations"),
            (0, unknown) => format!("{of}, {unknown} not decided"),
            (invalid, unknown) => {
                format!("{of}, {invalid} with violations, {unknown} not decided")
            }
        };
        let mut anomalies = Vec::new();
        let mut undecided = Vec::from_iter(keyless);
        self.listed.sort_by_key(|analysis| Reverse(analysis.verdict));
        for analysis in self.listed {
            anomalies.extend(analysis.anomalies);
            undecided.extend(analysis.undecided);
        }
        self.figures.lost_writes.sort_unstable();
        Analysis {
            figures: self.figures,
            anomaly_count: self.anomaly_count,
            ..Analysis::from_findings(checker, summary, anomalies, undecided)
        }
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::{Process, ReadOptions, read};

    use super::*;
    use crate::SetFull;

    fn check(text: &str) -> (History, Analysis) {
        let options = ReadOptions { format: None, keyed: true };
        let history = read(text.as_bytes(), &options).expect("a history").history;
        let checker = ByKey { checker: SetFull::default(), keyed: false };
        let analysis = checker.check(&history, &Budget::unlimited());
        (history, analysis)
    }

    const TWO_SETS: &str = "\
        {:process 0, :type :invoke, :f :add, :value [a 1]}\n\
        {:process 1, :type :invoke, :f :add, :value [b 1]}\n\
        {:process 0, :type :ok, :f :add, :value [a 1]}\n\
        {:process 1, :type :ok, :f :add, :value [b 1]}\n\
        {:process 0, :type :invoke, :f :read, :value [a nil]}\n\
        {:process 0, :type :ok, :f :read, :value [a [1]]}\n";

    #[test]
    fn every_key_is_checked() {
        let lost = "{:process 1, :type :invoke, :f :read, :value [b nil]}\n\
                    {:process 1, :type :ok, :f :read, :value [b []]}\n";
        let (history, analysis) = check(&format!("{TWO_SETS}{lost}"));
        assert_eq!(analysis.verdict, Verdict::Invalid);
        assert_eq!(analysis.summary, "2 keys, 1 with violations");
        let [anomaly] = &analysis.anomalies[..] else { panic!("{:?}", analysis.anomalies) };
        assert_eq!((anomaly.kind.as_str(), anomaly.key.as_deref()), ("lost-element", Some("b")));
        // The witness refers to the whole history.
        assert_eq!(anomaly.witness, [1, 6].map(Position::new));
        assert!(anomaly.witness.iter().all(|&at| history.op(at).process() == Process::Client(1)));
    }

    #[test]
    fn one_undecided_key_makes_the_verdict_unknown() {
        let (_, analysis) = check(TWO_SETS);
        assert_eq!(analysis.verdict, Verdict::Unknown);
        assert_eq!(analysis.undecided[0].key.as_deref(), Some("b"));
        let of_a: Vec<&str> = TWO_SETS.lines().filter(|line| line.contains("[a ")).collect();
        assert_eq!(check(&of_a.join("\n")).1.verdict, Verdict::Valid);
    }

    #[test]
    fn operations_without_a_key_are_reported() {
        let keyless = "{:process 2, :type :invoke, :f :add, :value 7}\n\
                       {:process 2, :type :ok, :f :add, :value 7}\n";
        let history =
            deposed_history::read_str(&format!("{TWO_SETS}{keyless}")).expect("a history").history;
        let checker = ByKey { checker: SetFull::default(), keyed: true };
        let analysis = checker.check(&history, &Budget::unlimited());
        let reasons = analysis.undecided.iter().map(|open| &open.reason);
        assert!(reasons.into_iter().any(|reason| reason.contains("no [key value] pair")));
    }
}
