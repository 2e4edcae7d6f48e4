//! A generator of small random histories that are rich in anomalies.

use deposed_history::fencing::{
    FencedWrite, Grant, LogEvent, Observation, STALE_TOKEN, Seen, Served, Stamp, Token,
};
use deposed_history::{Header, History, Op, OpType, Process, Value};

use super::script::MS;
use super::simulated::Payload as _;
use crate::random::Random;

const RESOURCES: [&str; 2] = ["r", "s"];
const NODES: [&str; 2] = ["n1", "n2"];
const PROCESSES: usize = 3;
const IDS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// The relative frequencies of operations and log events.
struct Bias {
    /// Weights of acquires, renewals, releases, fenced writes, appends and reads.
    calls: [u64; 6],
    /// The number of distinct tokens.
    tokens: u64,
    /// Weights of resource writes, snapshots, grants, ends of grants and leader terms.
    lines: [u64; 5],
}

/// One general mix, and four that concentrate on related events.
const BIASES: [Bias; 5] = [
    Bias { calls: [4, 1, 1, 2, 2, 2], tokens: 4, lines: [4, 1, 1, 1, 1] },
    Bias { calls: [3, 4, 2, 1, 0, 0], tokens: 2, lines: [1, 0, 4, 4, 0] },
    Bias { calls: [2, 0, 2, 5, 0, 0], tokens: 2, lines: [0, 0, 1, 1, 0] },
    Bias { calls: [0, 0, 0, 1, 3, 4], tokens: 4, lines: [0, 0, 0, 0, 1] },
    Bias { calls: [2, 1, 1, 4, 0, 3], tokens: 2, lines: [5, 2, 1, 0, 0] },
];

struct Generator {
    random: Random,
    bias: &'static Bias,
    /// The token each process was last given, which it may ask for and use again.
    given: [Option<i64>; PROCESSES],
    /// Token and id of the last fenced write, which may be tried again.
    written: Option<(i64, &'static str)>,
}

impl Generator {
    fn below(&mut self, n: u64) -> u64 {
        self.random.below(n)
    }

    /// Picks an index with probability proportional to its weight.
    fn weighted(&mut self, weights: &[u64]) -> usize {
        let mut roll = self.below(weights.iter().sum());
        let is_it = |&weight: &u64| {
            let is_it = roll < weight;
            roll = roll.saturating_sub(weight);
            is_it
        };
        weights.iter().position(is_it).unwrap()
    }

    fn chance(&mut self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize]
    }

    fn token(&mut self) -> i64 {
        1 + self.below(self.bias.tokens) as i64
    }

    fn resource(&mut self) -> &'static str {
        if self.chance(6) { RESOURCES[1] } else { RESOURCES[0] }
    }

    fn ids(&mut self) -> Vec<&'static str> {
        let mut ids: Vec<&str> = IDS.iter().copied().filter(|_| self.below(3) > 0).collect();
        if self.chance(8) {
            ids.push(self.pick(&IDS));
        }
        ids
    }

    fn seen(&mut self) -> Seen<'static> {
        if self.chance(2) {
            Seen::Every(self.ids())
        } else if self.chance(6) {
            Seen::Last(None)
        } else {
            Seen::Last(Some(self.pick(&IDS)))
        }
    }

    fn served(&mut self, id: Option<&'static str>) -> Served<'static> {
        let node = self.pick(&NODES);
        let epoch = 1 + self.below(3) as i64;
        Served { id, node, epoch, leader: !self.chance(4) }
    }

    fn grant(&mut self, token: i64, now: u64) -> Grant {
        let lease_ms = self.chance(2).then(|| self.below(12));
        let valid_until_ns = self.chance(3).then(|| (now + self.below(14)) * MS);
        Grant { token, lease_ms, valid_until_ns }
    }

    fn stamp(&mut self, end: u64) -> Option<Stamp> {
        let at_ns = self.below(end + 2) * MS;
        let error_ns = self.below(3) * MS;
        (!self.chance(4)).then_some(Stamp { at_ns, error_ns })
    }

    /// Returns the function, request and successful reply of a random operation.
    fn call(&mut self, who: usize, now: u64) -> (&'static str, Value, Value) {
        let again = self.chance(3);
        let fresh = self.token();
        let token = self.given[who].filter(|_| again).unwrap_or(fresh);
        match self.weighted(&self.bias.calls) {
            0 => {
                self.given[who] = Some(token);
                ("acquire", Value::Nil, self.grant(token, now).to_value())
            }
            1 => ("renew", Token(token).to_value(), self.grant(token, now).to_value()),
            2 => ("release", Token(token).to_value(), Token(token).to_value()),
            3 => {
                let again = self.chance(3);
                let fresh = (token, self.pick(&IDS));
                let (token, id) = self.written.filter(|_| again).unwrap_or(fresh);
                self.written = Some((token, id));
                let token = (!self.chance(8)).then_some(token);
                let believed_valid = self.chance(3);
                let write = FencedWrite { token, id, value: Value::Int(1), believed_valid };
                let answer = if self.chance(2) {
                    write.to_value()
                } else {
                    self.served(Some(id)).to_value()
                };
                ("fenced-write", write.to_value(), answer)
            }
            4 => {
                let id = self.pick(&IDS);
                let request =
                    Value::Map(vec![("id".into(), id.into()), ("value".into(), 1.into())]);
                let answer =
                    if self.chance(6) { request.clone() } else { self.served(Some(id)).to_value() };
                ("append", request, answer)
            }
            _ => {
                let served = (!self.chance(4)).then(|| self.served(None));
                let read = Observation { seen: self.seen(), served };
                ("read", Value::Nil, read.to_value())
            }
        }
    }

    fn log(&mut self, seq: u64, end: u64) -> LogEvent<'static> {
        let resource = self.resource();
        let token = self.token();
        let at = self.stamp(end);
        match self.weighted(&self.bias.lines) {
            0 => LogEvent::Write {
                resource,
                seq,
                token: (!self.chance(8)).then_some(token),
                id: (!self.chance(8)).then(|| self.pick(&IDS)),
                value: Value::Nil,
                accepted: !self.chance(4),
                at,
            },
            1 => LogEvent::Snapshot {
                resource,
                node: None,
                epoch: Some(self.below(2) as i64),
                seen: self.seen(),
                value: Value::Nil,
            },
            2 => LogEvent::Granted { resource, token, at },
            3 => LogEvent::Ended { resource, token, revoked: self.chance(2), at },
            _ => {
                let from_ns = self.below(end + 1) * MS;
                LogEvent::LeaderPeriod {
                    node: self.pick(&NODES),
                    epoch: token,
                    from_ns,
                    to_ns: from_ns + self.below(6) * MS,
                    error_ns: self.below(2) * MS,
                }
            }
        }
    }
}

/// Generates a few operations of three concurrent processes, and a few log events.
pub(crate) fn history(seed: u64) -> History {
    let bias = &BIASES[seed as usize % BIASES.len()];
    let mut generator =
        Generator { random: Random::new(seed), bias, given: [None; PROCESSES], written: None };
    let calls = 2 + generator.below(9);
    let logs = generator.below(9);
    let mut ids: Vec<u32> = (0..PROCESSES as u32).collect();
    type Open = (&'static str, &'static str, Value, Value);
    let mut open: Vec<Option<Open>> = vec![None; PROCESSES];
    let mut ops = Vec::<Op>::new();
    let mut begun = 0;
    let mut now = 0;
    while begun < calls || open.iter().any(Option::is_some) {
        let who = generator.below(PROCESSES as u64) as usize;
        now += generator.below(3);
        let (kind, f, value, error) = match open[who].take() {
            None if begun == calls => continue,
            None => {
                begun += 1;
                let resource = generator.resource();
                let (f, request, answer) = generator.call(who, now);
                open[who] = Some((f, resource, request.clone(), answer));
                (OpType::Invoke, f, Value::pair(resource, request), Value::Nil)
            }
            Some((f, resource, request, answer)) => match generator.below(10) {
                0 => (OpType::Fail, f, Value::pair(resource, request), Value::str(STALE_TOKEN)),
                1 => (OpType::Info, f, Value::pair(resource, request), Value::str("timeout")),
                _ => (OpType::Ok, f, Value::pair(resource, answer), Value::Nil),
            },
        };
        let op = Op::new(kind, Process::Client(ids[who]), f, value);
        ops.push(Op { time: now * MS, error, ..op });
        if kind == OpType::Info {
            ids[who] += PROCESSES as u32;
        }
    }
    if generator.chance(2) {
        let at = generator.below(ops.len() as u64) as usize;
        ops.insert(at, Op { time: ops[at].time, ..LogEvent::FinalPhase.to_op() });
    }
    for seq in 0..logs {
        // Sequence numbers are deliberately out of order.
        let event = generator.log((seq * 5) % 9, now);
        ops.push(Op { time: now * MS, ..event.to_op() });
    }
    for (index, op) in (0..).zip(&mut ops) {
        op.index = index;
    }
    History::from_ops(Header::default(), &ops)
}
