//! Compares the checker with a search through all logs that could explain a small history.

use std::collections::BTreeSet;

use super::{history, kinds};
use crate::random::{Random, rounds};
use crate::{Budget, Checker, Stream};

const PARTITIONS: usize = 2;
/// The offsets that the oracle tries in each partition.
const OFFSETS: u64 = 6;

/// A record as `(offset, value)`. The value is the index of its send.
type Entry = (u64, usize);

/// An operation. They run one after another, but one that times out may take effect at any later time.
#[derive(Clone)]
enum Operation {
    /// Sends some values, and has these offsets if it is `ok`.
    Txn {
        outcome: &'static str,
        records: Vec<Entry>,
    },
    /// The next records of a partition, for one of two consumers. Each begins anywhere.
    Poll {
        consumer: usize,
        partition: usize,
        records: Vec<Entry>,
    },
    Read {
        partition: usize,
        records: Vec<Entry>,
    },
}

struct Case {
    /// The partition of each value.
    partitions: Vec<usize>,
    operations: Vec<Operation>,
    /// Whether a transaction that does not succeed is told its offsets too.
    tells_offsets: bool,
}

/// Simulates a correct store, and ends with a send to each partition and a read of it.
fn simulate(random: &mut Random) -> Case {
    let mut case =
        Case { partitions: Vec::new(), operations: Vec::new(), tells_offsets: random.chance(50) };
    let mut logs = [const { Vec::<Entry>::new() }; PARTITIONS];
    let mut next_offsets = [0; PARTITIONS];
    let mut polled = [0; PARTITIONS];
    let mut send =
        |case: &mut Case, logs: &mut [Vec<Entry>], targets: &[usize], outcome, commits| {
            let mut records = Vec::new();
            for &partition in targets {
                let entry = (next_offsets[partition], case.partitions.len());
                next_offsets[partition] += 1;
                case.partitions.push(partition);
                records.push(entry);
                if commits {
                    logs[partition].push(entry);
                }
            }
            case.operations.push(Operation::Txn { outcome, records });
        };
    while case.partitions.len() < 3 {
        let partition = random.below(2) as usize;
        if random.chance(50) {
            let records = logs[partition][polled[partition]..].to_vec();
            polled[partition] = logs[partition].len();
            case.operations.push(Operation::Poll { consumer: 0, partition, records });
            continue;
        }
        let targets = [partition, random.below(2) as usize];
        let outcome = ["ok", "ok", "info", "info", "fail"][random.below(5) as usize];
        let commits = outcome == "ok" || outcome == "info" && random.chance(70);
        send(&mut case, &mut logs, &targets[..=random.below(2) as usize], outcome, commits);
    }
    send(&mut case, &mut logs, &[0, 1], "ok", true);
    for (partition, records) in logs.into_iter().enumerate() {
        case.operations.push(Operation::Read { partition, records });
    }
    case
}

/// Changes one reply at random.
fn alter(case: &mut Case, random: &mut Random) {
    let values = case.partitions.len() as u64;
    let index = random.below(case.operations.len() as u64) as usize;
    match &mut case.operations[index] {
        Operation::Txn { outcome, .. } if random.chance(50) => {
            *outcome = ["ok", "fail"][random.below(2) as usize];
        }
        Operation::Txn { records, .. } => records[0].0 = random.below(OFFSETS),
        Operation::Poll { records, .. } | Operation::Read { records, .. } => {
            let at = random.below(records.len() as u64) as usize;
            match random.below(4) {
                _ if records.is_empty() => {
                    records.push((random.below(OFFSETS), random.below(values) as usize))
                }
                0 | 1 => _ = records.remove(at),
                2 => records[at].0 = random.below(OFFSETS),
                _ => records[at].1 = random.below(values) as usize,
            }
        }
    }
}

fn script(case: &Case) -> String {
    let entries = |records: &[Entry]| {
        String::from_iter(records.iter().map(|(offset, value)| format!("[{offset} {value}]")))
    };
    let line = |(index, operation): (usize, &Operation)| match operation {
        Operation::Txn { outcome, records } => {
            let mut request = String::new();
            let mut reply = String::new();
            for &(offset, value) in records {
                request += &format!("[:send {} {value}]", case.partitions[value]);
                reply += &format!("[:send {} [{offset} {value}]]", case.partitions[value]);
            }
            let reply = if case.tells_offsets || *outcome == "ok" { &reply } else { &request };
            format!("{} txn {outcome} [{request}] => [{reply}];", index + 2)
        }
        Operation::Poll { consumer, partition, records } => {
            format!(
                "{consumer} poll ok [[:poll]] => [[:poll {{{partition} [{}]}}]];",
                entries(records)
            )
        }
        Operation::Read { partition, records } => {
            format!(
                "0 read ok [{partition} nil] => [{partition} {{:values [{}]}}];",
                entries(records)
            )
        }
    };
    case.operations.iter().enumerate().map(line).collect()
}

/// Returns whether the history is what a correct store with these offsets, by value, can return.
fn explains(case: &Case, offsets: &[Option<u64>]) -> bool {
    let log = |partition: usize| {
        let own = (0..offsets.len()).filter(|&value| case.partitions[value] == partition);
        let mut log = Vec::from_iter(own.filter_map(|value| Some((offsets[value]?, value))));
        log.sort_unstable();
        log
    };
    let logs = [log(0), log(1)];
    if logs.iter().any(|log| log.windows(2).any(|two| two[0].0 == two[1].0)) {
        return false;
    }
    let mut txns: Vec<&[Entry]> = Vec::new();
    let mut known_written = BTreeSet::<usize>::new();
    let mut polled = [const { Vec::<Entry>::new() }; 2 * PARTITIONS];
    for operation in &case.operations {
        let delivered = match operation {
            Operation::Txn { outcome, records } => {
                let placed = records.iter().filter(|&&(_, value)| offsets[value].is_some()).count();
                let is_as_told =
                    records.iter().all(|&(offset, value)| offsets[value] == Some(offset));
                let fits = match *outcome {
                    "ok" => is_as_told,
                    "fail" => placed == 0,
                    _ if case.tells_offsets => placed == 0 || is_as_told,
                    _ => placed == 0 || placed == records.len(),
                };
                let mut earlier = known_written.clone();
                for &(_, value) in records.iter().filter(|_| placed > 0) {
                    let is_overtaken = |&other: &usize| {
                        case.partitions[other] == case.partitions[value]
                            && offsets[other] > offsets[value]
                    };
                    if earlier.iter().any(is_overtaken) {
                        return false;
                    }
                    earlier.insert(value);
                }
                if !fits {
                    return false;
                }
                if *outcome == "ok" {
                    known_written = earlier;
                }
                txns.push(records);
                continue;
            }
            Operation::Poll { consumer, partition, records } => {
                polled[consumer * PARTITIONS + partition].extend(records);
                records
            }
            Operation::Read { partition, records } if logs[*partition].starts_with(records) => {
                records
            }
            Operation::Read { .. } => return false,
        };
        for &(_, value) in delivered {
            let writer = txns.iter().find(|records| records.iter().any(|entry| entry.1 == value));
            let Some(writer) = writer else { return false };
            known_written.extend(writer.iter().map(|entry| entry.1));
        }
    }
    let is_stretch = |(log, got): (&Vec<Entry>, &Vec<Entry>)| {
        got.is_empty() || log.windows(got.len()).any(|stretch| stretch == got)
    };
    logs.iter().cycle().zip(&polled).all(is_stretch)
}

/// Tries every offset, and none, for each value that follows those in `offsets`.
fn has_log(case: &Case, offsets: &mut Vec<Option<u64>>) -> bool {
    let value = offsets.len();
    if value == case.partitions.len() {
        return explains(case, offsets);
    }
    let acknowledged = case.operations.iter().find_map(|operation| match operation {
        Operation::Txn { outcome: "ok", records } => records.iter().find(|entry| entry.1 == value),
        _ => None,
    });
    // Records that time out may also lie beyond all that anybody has seen.
    let choices = acknowledged.map_or(0..OFFSETS + 4, |&(offset, _)| offset..offset + 1);
    choices.map(Some).chain([None]).any(|offset| {
        offsets.push(offset);
        let is_found = has_log(case, offsets);
        offsets.pop();
        is_found
    })
}

#[test]
fn verdicts_agree_with_the_oracle() {
    let mut seen = BTreeSet::new();
    for seed in 0..rounds(1500) {
        let mut random = Random::new(seed);
        let mut case = simulate(&mut random);
        let alterations = random.below(3);
        for _ in 0..alterations {
            alter(&mut case, &mut random);
        }
        // Jepsen's histories have no reads.
        let has_reads = random.chance(70);
        for operation in case.operations.iter_mut().filter(|_| !has_reads) {
            if let Operation::Read { partition, records } = operation.clone() {
                *operation = Operation::Poll { consumer: 1, partition, records };
            }
        }
        let script = script(&case);
        let found = kinds(&Stream::default().check(&history(&script), &Budget::unlimited()));
        match &*found {
            "unknown" if alterations == 0 => panic!("{seed}: {script}"),
            // The checker does not count whether there is room for the records whose offsets nobody was told.
            "unknown" if !case.tells_offsets => {}
            "valid" | "unknown" => assert!(has_log(&case, &mut Vec::new()), "{seed}: {script}"),
            _ => assert!(!has_log(&case, &mut Vec::new()), "{seed}: {found}: {script}"),
        }
        seen.extend(found.split(' ').map(str::to_owned));
    }
    assert!(seen.len() >= 10, "{seen:?}");
}
