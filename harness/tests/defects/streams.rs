//! The streams of the simulated store. Every poll starts at the group's committed offsets.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::store::{Answer, Defect, Request};

#[derive(Default)]
pub(super) struct Streams {
    partitions: BTreeMap<String, Partition>,
    /// The thread that last began a transaction, and the values that it has not committed.
    open: Option<(usize, Vec<Value>)>,
    /// The values whose transactions were taken over.
    aborted: Vec<Value>,
}

#[derive(Default)]
struct Partition {
    /// Each is `[offset, value]`.
    records: Vec<Value>,
    /// The number of them that the group has committed.
    consumed: usize,
}

impl Streams {
    pub(super) fn serve(&mut self, request: Request<'_>) -> Answer {
        let Request { name, value, thread, .. } = request;
        match name {
            "stream-abort" => Err("rolled-back"),
            "stream-read" => {
                Ok(json!([value[0], { "values": self.committed(value[0].as_str().unwrap(), 0) }]))
            }
            "stream-begin" => {
                let values =
                    value[1].as_array().unwrap().iter().map(|step| step[2].clone()).collect();
                self.aborted.extend(self.open.replace((thread, values)).unwrap_or_default().1);
                Ok(json!([value[0], self.perform(Request { value: &value[1], ..request })?]))
            }
            "stream-end"
                if self.open.take_if(|(owner, _)| *owner == thread).is_some()
                    || request.has(Defect::AcceptsAnyCommit) =>
            {
                Ok(value.clone())
            }
            "stream-end" => Err("stale-token"),
            _ => self.perform(request),
        }
    }

    /// Returns the records from an offset on, up to the first of an open transaction.
    fn committed(&self, partition: &str, from: usize) -> Vec<&Value> {
        let records =
            self.partitions.get(partition).into_iter().flat_map(|own| &own.records).skip(from);
        let is_stable =
            |record: &&Value| self.open.iter().all(|(_, values)| !values.contains(&record[1]));
        records.take_while(is_stable).filter(|record| !self.aborted.contains(&record[1])).collect()
    }

    fn partition(&mut self, name: &Value) -> &mut Partition {
        self.partitions.entry(name.as_str().unwrap().into()).or_default()
    }

    /// Commits come first and sends last, so that a poll gets neither what was just consumed nor its own records.
    fn perform(&mut self, request: Request<'_>) -> Answer {
        let mut steps = request.value.as_array().unwrap().clone();
        let offset = |value: &Value| value.as_u64().unwrap() as usize;
        let commits = || steps.iter().filter(|step| step[0] == "commit");
        if commits().any(|step| offset(&step[2][0]) < self.partition(&step[1]).consumed) {
            return Err("stale-token");
        }
        commits().for_each(|step| self.partition(&step[1]).consumed = offset(&step[2][1]) + 1);
        for step in steps.iter_mut().filter(|step| step[0] == "poll") {
            let skipped = usize::from(request.has(Defect::SkipsRecords));
            let mut polled = Map::new();
            for (name, Partition { consumed, .. }) in &self.partitions {
                polled.insert(name.clone(), json!(self.committed(name, consumed + skipped)));
            }
            polled.retain(|_, _| !request.has(Defect::PollsNothing));
            *step = json!(["poll", polled, Vec::from_iter(self.partitions.keys())]);
        }
        for step in steps.iter_mut().filter(|step| step[0] == "send") {
            let records = &mut self.partition(&step[1]).records;
            step[2] = json!([records.len(), step[2]]);
            records.push(step[2].clone());
        }
        Ok(steps.into())
    }
}
