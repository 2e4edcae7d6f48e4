//! Read staleness of registers: the lag of individual reads, and whether the history would be
//! linearizable if reads could lag.
//!
//! A read allowed to lag may take effect before its invocation (Golab, Li and Shah, *Analyzing
//! consistency properties for fun and profit*, PODC 2011). Where stale reads are permitted, a register
//! that no lag explains makes the verdict `unknown`: a stale read may have hidden something worse. Reads that may
//! also be uncommitted can show two branches of a register's history. Only the final ones then have to be explained.

use deposed_history::fencing::final_phase;
use deposed_history::{Call, History, Position};

use crate::linearizable::{
    Effort, GaveUp, Lag, LagSearch, Object, Objects, Scope, changes_nothing, easy_keys_first,
    split, vacuous, without_key, without_versions,
};
use crate::{Analysis, Budget, Checker, Distribution, Figures, Undecided, Waived};

/// Measures how far reads lag. It reports no violations; the linearizability checker does that.
#[derive(Debug, Clone, Copy, Default)]
pub struct Staleness {
    /// Whether values are `[key, value]` pairs, one register for each key.
    pub keyed: bool,
}

impl Checker for Staleness {
    fn name(&self) -> &str {
        "staleness"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.check_without(&Waived::default(), history, budget)
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let analyze = |history: &History| self.analyze(waived, history, budget);
        // Without times nothing can be measured, whatever the values are.
        if !history.is_timed() {
            return analyze(history);
        }
        let keyed = self.keyed || history.header().keyed;
        without_versions(history, keyed, analyze)
    }
}

impl Staleness {
    fn analyze(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        if let Some(vacuous) = vacuous(history) {
            return Analysis::unknown(self.name(), "no reads", vacuous);
        }
        if !history.is_timed() {
            let why = "events have no timestamps, so read lag cannot be measured";
            return Analysis::unknown(self.name(), "no times", Undecided::whole(history, why));
        }
        let keyed = self.keyed || history.header().keyed;
        let Objects { objects, keyless } = split(history, keyed);
        let final_phase = final_phase(history).unwrap_or(Position::NEVER);
        let measure = |at: usize, effort| {
            let scope = Scope { history, keyed, calls: &objects[at].calls, budget };
            let all = measure(scope, effort);
            if all.lag != Ok(Lag::Insufficient) || !waived.permits_uncommitted_reads() {
                return all;
            }
            let mut calls = objects[at].calls.clone();
            calls.retain(|id| {
                let call = id.call(history);
                !changes_nothing(history, call) || call.invocation() > final_phase
            });
            let rest = measure(Scope { history, keyed, calls: &calls, budget }, effort);
            let is_excused = matches!(rest.lag, Ok(Lag::Unneeded | Lag::Needed));
            Measured { is_excused, is_hard: rest.is_hard, ..all }
        };
        let measured = easy_keys_first(budget.threads, objects.len(), measure, |measurement| {
            measurement.is_hard
        });
        let mut found = Totals::default();
        for (object, measured) in objects.iter().zip(measured) {
            found.add(history, object, measured);
        }
        found.finish(self.name(), without_key(history, &keyless))
    }
}

/// The measurements of one register.
struct Measured {
    reads: u64,
    /// For each stale read, the nanoseconds from its value being overwritten to its invocation.
    lags: Vec<u64>,
    /// The lag that the register needs, or the reason why that is unknown.
    lag: Result<Lag, String>,
    /// Whether more effort may help.
    is_hard: bool,
    /// Whether reads that were allowed to be uncommitted are all that no lag explains.
    is_excused: bool,
}

/// Measures one register.
fn measure(scope: Scope<'_>, effort: Effort) -> Measured {
    let Scope { history, budget, .. } = scope;
    let register = match LagSearch::new(scope) {
        Ok(register) => register,
        Err(malformed) => {
            let lag = Err(malformed.describe(history));
            return Measured { reads: 0, lags: Vec::new(), lag, is_hard: false, is_excused: false };
        }
    };
    let lag = register.lag(effort, budget);
    Measured {
        reads: register.reads_count() as u64,
        lags: register.certain_lags(),
        is_hard: lag == Err(GaveUp::Nodes),
        is_excused: false,
        lag: lag.map_err(|why| why.to_string()),
    }
}

/// The combined measurements of all registers.
#[derive(Default)]
struct Totals {
    registers: usize,
    reads: u64,
    /// As in [`Measured`].
    lags: Vec<i64>,
    /// Whether some register is linearizable only if reads may lag.
    needs_lag: bool,
    /// Registers that no lag explains.
    unexplained: u64,
    /// Registers that could not be measured.
    open: usize,
    undecided: Vec<Undecided>,
}

impl Totals {
    fn add(&mut self, history: &History, object: &Object, measured: Measured) {
        self.registers += 1;
        self.reads += measured.reads;
        let lags = measured.lags.into_iter();
        self.lags.extend(lags.map(|ns| i64::try_from(ns).unwrap_or(i64::MAX)));
        let reason = match measured.lag {
            Ok(Lag::Unneeded) => return,
            Ok(Lag::Needed) => return self.needs_lag = true,
            Ok(Lag::Insufficient) => {
                self.unexplained += 1;
                if measured.is_excused {
                    return;
                }
                "no lag explains the reads; check linearizability to get a witness, or waive \
                 committed_reads if reads may return writes that are rolled back"
                    .to_owned()
            }
            Err(why) => {
                self.open += 1;
                why
            }
        };
        let calls = object.calls.iter().map(|id| id.call(history));
        let from = calls.clone().map(Call::invocation).min().unwrap_or_default();
        let to = calls.map(Call::last_event).max().unwrap_or_default();
        let key = object.key.as_ref().map(ToString::to_string);
        self.undecided.push(Undecided { key, ..Undecided::new((from, to), reason) });
    }

    /// Builds the analysis. `keyless` reports operations that belong to no register.
    fn finish(mut self, checker: &str, keyless: Option<Undecided>) -> Analysis {
        let Self { registers, reads, needs_lag, unexplained, open, .. } = self;
        let lagging = self.lags.len();
        let longest = self.lags.iter().max().map(|&ns| ns as f64 / 1e6);
        let mut summary = match longest {
            Some(ms) => format!("{lagging} of {reads} reads lagged, by up to {ms:.3} ms"),
            // A read of a repeated value cannot be attributed to one write.
            None if needs_lag => format!("some of {reads} reads lagged"),
            None if open > 0 => format!("none of {reads} reads certainly lagged"),
            None => format!("none of {reads} reads lagged"),
        };
        if open > 0 {
            summary += &format!("; {open} of {registers} registers were not decided");
        }
        if registers > 0 && unexplained == registers as u64 {
            summary = "not linearizable however far reads lag".into();
        } else if unexplained > 0 {
            summary.push_str(&format!(
                ", except for {unexplained} of {registers} registers, which are not linearizable however far reads lag"
            ));
        }
        let counts = [
            ("reads", reads),
            ("lagging_reads", lagging as u64),
            ("registers_no_lag_explains", unexplained),
        ];
        let figures = Figures {
            counts: counts.map(|(name, count)| (name.to_owned(), count)).into(),
            measures: [("read_lag".to_owned(), Distribution::of(&self.lags))].into(),
            ..Figures::default()
        };
        self.undecided.extend(keyless);
        Analysis {
            figures,
            ..Analysis::from_findings(checker, summary, Vec::new(), self.undecided)
        }
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::{Header, Op, OpType, Position, Process, Value};

    use super::*;
    use crate::Verdict;

    /// `(process, kind, f, value, time in ms)`.
    fn history(events: &[(u32, OpType, &str, Value, u64)]) -> History {
        let ops: Vec<Op> = events
            .iter()
            .map(|(process, kind, f, value, ms)| Op {
                time: ms * 1_000_000,
                ..Op::new(*kind, Process::Client(*process), f, value.clone())
            })
            .collect();
        History::from_ops(Header::default(), &ops)
    }

    fn call(process: u32, f: &'static str, value: Value, from: u64, to: u64) -> [Event; 2] {
        let argument = if f == "read" { Value::Nil } else { value.clone() };
        [(process, OpType::Invoke, f, argument, from), (process, OpType::Ok, f, value, to)]
    }

    type Event = (u32, OpType, &'static str, Value, u64);

    fn measure(events: &[Event]) -> Analysis {
        Staleness::default().check(&history(events), &Budget::unlimited())
    }

    #[test]
    fn fresh_reads_do_not_lag() {
        let analysis = measure(
            &[call(0, "write", 1.into(), 0, 10), call(1, "read", 1.into(), 20, 30)].concat(),
        );
        assert_eq!(analysis.summary, "none of 1 reads lagged");
        assert_eq!(analysis.figures.counts["lagging_reads"], 0);
    }

    #[test]
    fn the_lag_is_from_the_latest_moment_the_value_was_current_to_the_read() {
        // 1 may be current until 2 has returned, at 30; the read begins at 100.
        let analysis = measure(
            &[
                call(0, "write", 1.into(), 0, 10),
                call(0, "write", 2.into(), 20, 30),
                call(1, "read", 1.into(), 100, 110),
                call(1, "read", 2.into(), 120, 130),
            ]
            .concat(),
        );
        assert_eq!(analysis.summary, "1 of 2 reads lagged, by up to 70.000 ms");
        assert_eq!(analysis.figures.measures["read_lag"].max_ns, 70_000_000);
        assert_eq!(analysis.figures.counts["lagging_reads"], 1);
    }

    #[test]
    fn lag_is_noticed_among_repeated_values() {
        let analysis = measure(
            &[
                call(0, "write", 1.into(), 0, 10),
                call(0, "write", 2.into(), 20, 30),
                call(1, "read", 1.into(), 100, 110),
                call(1, "read", 2.into(), 120, 130),
                call(0, "write", 1.into(), 200, 210),
            ]
            .concat(),
        );
        assert_eq!(analysis.summary, "some of 2 reads lagged");
    }

    #[test]
    fn two_reads_that_contradict_each_other_lag_though_neither_is_late_by_itself() {
        // 2 is still being written when both reads run: the first sees it, the second does not.
        let mut events = [call(0, "write", 1.into(), 0, 10)].concat();
        events.push((0, OpType::Invoke, "write", 2.into(), 20));
        events.extend(call(1, "read", 2.into(), 30, 40));
        events.extend(call(1, "read", 1.into(), 60, 70));
        events.push((0, OpType::Ok, "write", 2.into(), 80));
        let analysis = measure(&events);
        assert_eq!(analysis.figures.counts["lagging_reads"], 0);
        assert_eq!(analysis.summary, "some of 2 reads lagged");
    }

    #[test]
    fn no_lag_can_explain_an_unwritten_value() {
        let analysis = measure(&call(1, "read", 7.into(), 0, 10));
        assert_eq!(analysis.figures.counts["registers_no_lag_explains"], 1);
        assert_eq!(analysis.verdict, Verdict::Unknown);
    }

    #[test]
    fn only_uncommitted_reads_may_show_two_branches() {
        let unanswered = |process, to: i64, at| {
            [(OpType::Invoke, at), (OpType::Info, at + 5)].map(|(kind, ms)| {
                (process, kind, "cas", Value::List(vec![1.into(), to.into()]), ms)
            })
        };
        let events = [
            call(0, "write", 1.into(), 0, 10),
            unanswered(1, 2, 20),
            call(0, "read", 2.into(), 30, 40),
            unanswered(2, 3, 50),
            call(0, "read", 3.into(), 60, 70),
        ];
        for (committed_reads, verdict) in [(true, Verdict::Unknown), (false, Verdict::Valid)] {
            let settings = crate::Guarantees {
                linearizable_reads: false,
                committed_reads,
                ..Default::default()
            };
            let (waived, history) = (&settings.waived_always(), &history(&events.concat()));
            let analysis =
                Staleness::default().check_without(waived, history, &Budget::unlimited());
            assert_eq!(analysis.verdict, verdict);
            assert_eq!(analysis.figures.counts["registers_no_lag_explains"], 1);
        }
    }

    #[test]
    fn the_final_reads_must_show_the_branch_that_was_acknowledged() {
        let op = |process, kind, f, value| Op::new(kind, Process::Client(process), f, value);
        let cas = |to: i64| Value::List(vec![1.into(), to.into()]);
        let mut ops = [
            op(0, OpType::Invoke, "write", 1.into()),
            op(0, OpType::Ok, "write", 1.into()),
            op(1, OpType::Invoke, "cas", cas(2)),
            op(1, OpType::Info, "cas", cas(2)),
            op(0, OpType::Invoke, "cas", cas(3)),
            op(0, OpType::Ok, "cas", cas(3)),
            Op::new(OpType::Info, Process::Log, "final-phase", Value::Nil),
            op(0, OpType::Invoke, "read", Value::Nil),
            op(0, OpType::Ok, "read", 2.into()),
        ];
        (1..).zip(&mut ops).for_each(|(time, op)| op.time = time);
        let history = &History::from_ops(Header::default(), &ops);
        let waived = &crate::Guarantees::NONE.waived_always();
        let analysis = Staleness::default().check_without(waived, history, &Budget::unlimited());
        assert!(analysis.undecided[0].reason.starts_with("no lag explains"), "{analysis:?}");
    }

    /// Returns a history with a plainly stale register, and one whose repeated values need a large
    /// search.
    fn hard() -> History {
        let keyed = |key: &str, value: &Value| Value::pair(key, value.clone());
        let mut events: Vec<Event> = [
            call(100, "write", 1.into(), 0, 10),
            call(100, "write", 2.into(), 20, 30),
            call(101, "read", 1.into(), 100, 110),
        ]
        .concat()
        .into_iter()
        .map(|(process, kind, f, value, at)| (process, kind, f, keyed("easy", &value), at))
        .collect();
        let cas = |from: i64, to: i64| Value::List(vec![from.into(), to.into()]);
        let mut calls: Vec<(&str, Value)> =
            (0..36).map(|i| ("cas", cas(i % 5, (i * 3 + 1 + i / 5) % 5))).collect();
        calls.extend([("write", 0.into()), ("write", 0.into()), ("cas", cas(8, 7))]);
        calls.push(("cas", cas(7, 8)));
        for (kind, at) in [(OpType::Invoke, 200), (OpType::Ok, 300)] {
            let all = (0..).zip(&calls);
            events.extend(all.map(|(process, (f, v))| (process, kind, *f, keyed("hard", v), at)));
            if kind == OpType::Invoke {
                let looks = call(101, "read", 7.into(), 210, 220).into_iter();
                let looks =
                    looks.map(|(p, kind, f, value, at)| (p, kind, f, keyed("hard", &value), at));
                events.extend(looks);
            }
        }
        history(&events)
    }

    #[test]
    fn an_undecided_register_does_not_block_others() {
        let budget =
            Budget::new(|| std::time::Duration::ZERO, std::time::Duration::MAX, 8 << 20, 1);
        let analysis = Staleness { keyed: true }.check(&hard(), &budget);
        assert_eq!(
            analysis.summary,
            "1 of 2 reads lagged, by up to 70.000 ms; 1 of 2 registers were not decided"
        );
        let undecided = &analysis.undecided[0];
        assert_eq!(undecided.key.as_deref(), Some("\"hard\""));
        assert_eq!(undecided.reason, "the memory budget of 8 MiB would be exceeded");
        assert_eq!(undecided.window, (Position::new(6), Position::new(87)));
    }

    #[test]
    fn operations_without_a_key_are_reported() {
        let calls = [call(0, "write", 1.into(), 0, 10), call(1, "read", 1.into(), 20, 30)];
        let checker = Staleness { keyed: true };
        let analysis = checker.check(&history(&calls.concat()), &Budget::unlimited());
        assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:#?}");
        let reason = &analysis.undecided[0].reason;
        assert!(reason.starts_with("2 operations have no [key value] pair as value"), "{reason}");
    }

    #[test]
    fn a_non_register_operation_is_reported() {
        let analysis = measure(&call(1, "append", 7.into(), 0, 10));
        let why = &analysis.undecided[0].reason;
        assert!(why.starts_with("op 0: ") && why.contains("append"), "{why}");
    }
}
