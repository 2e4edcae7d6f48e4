//! Polls the primaries throughout a run, and records every change.

use std::sync::Arc;

use deposed_core::{EventSender, LEADER_POLL_INTERVAL, NoAnswer, PrimariesAnswer, Primary};
use deposed_history::Leadership;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::deployment::Deployment;

/// The state of the poll of one node.
struct Poll {
    answer: PrimariesAnswer,
    /// The start of the query that gave `answer`.
    asked: Instant,
    in_flight: bool,
}

/// Records the primaries until the future is dropped. Returns if the system cannot report them.
///
/// A round does not wait for a node that was silent before. Otherwise a paused leader would delay
/// the news of its successor by a whole timeout, and a short pause would be over by then.
pub(super) async fn record_primaries(deployment: &Deployment, events: &EventSender) {
    let Deployment { cluster, system } = deployment;
    if system.primaries().is_none() {
        return;
    }
    let new = |_| Poll { answer: Ok(Vec::new()), asked: Instant::now(), in_flight: false };
    let mut polls: Vec<Poll> = cluster.nodes().map(new).collect();
    let mut queries = JoinSet::new();
    let mut previous = None;
    let mut confirmed = Instant::now();
    loop {
        let start = Instant::now();
        for (index, poll) in polls.iter_mut().enumerate().filter(|(_, poll)| !poll.in_flight) {
            let cluster = cluster.clone();
            let system = Arc::clone(system);
            poll.in_flight = true;
            queries.spawn(async move {
                let answer = match system.primaries() {
                    Some(primaries) => primaries.ask(&cluster, &*cluster.remotes()[index]).await,
                    None => Err(NoAnswer::Silent),
                };
                (index, Poll { answer, asked: start, in_flight: false })
            });
        }
        loop {
            let awaited = polls.iter().any(|poll| poll.in_flight && poll.answer.is_ok());
            match if awaited { queries.join_next().await } else { queries.try_join_next() } {
                Some(Ok((index, poll))) => polls[index] = poll,
                Some(Err(error)) => return tracing::warn!(%error, "cannot poll the primaries"),
                None => break,
            }
        }
        let answers = || cluster.nodes().zip(polls.iter().map(|poll| &poll.answer));
        let silent = answers().filter(|(_, answer)| answer.is_err());
        let found = Leadership {
            leaders: Primary::merge(answers()).iter().map(Primary::to_leader).collect(),
            silent: silent.map(|(node, _)| node.name.to_string()).collect(),
            ..Leadership::default()
        };
        if previous.as_ref() != Some(&found) {
            let within_ns = confirmed.elapsed().as_nanos() as u64;
            let op = Leadership { within_ns, ..found.clone() }.to_op();
            // The interpreter itself ends the run if the history cannot be written.
            let _ = events.record_nemesis(&op.f, op.kind, op.value).await;
            previous = Some(found);
        }
        let answered = polls.iter().filter(|poll| poll.answer.is_ok());
        confirmed = answered.map(|poll| poll.asked).min().unwrap_or(start);
        sleep_until(start + LEADER_POLL_INTERVAL).await;
    }
}
