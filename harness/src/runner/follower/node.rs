//! Polls one node, and appends its new log lines to the copies in a run directory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use chrono::Utc;
use deposed_agent::watch::{AwaitChange, QUIET_MAX, Query};
use deposed_core::{
    Batch, ClockReading, CollectedLog, Death, ExitStatus, Orchestrator, Remote, Service, Span,
};
use deposed_history::orchestrator::Action;
use tokio::sync::Mutex;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::{sleep, timeout};

use super::announcements::Announcements;
use super::cpu::CpuMeter;
use super::exits;
use super::files::{Change, LogFiles};
use super::machine::MachineMeter;
use super::services::{Poll, ServiceWatch};
use crate::redact::Redactor;
use crate::run_dir::note_own_file;

/// The number of rounds that one poll may spend on a backlog, or on files that are being rotated.
const ROUNDS_MAX: usize = 16;
/// The time that the node gets to record the exit status of a process that was just found dead.
const STATUS_DELAY: Duration = Duration::from_millis(100);
/// The time without an answer after which a node counts as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);
/// The time by which a host that a member has left may delay a poll.
const FORMER_HOST_TIME: Duration = Duration::from_millis(500);
/// The size beyond which a copy does not grow, so that a store cannot fill the controller's disk.
const COPY_BYTES_MAX: u64 = 4 << 30;

/// The precision of an orchestrator's timestamps.
const STAMP_NS: i64 = 1_000_000_000;

/// The state of a node, or of a member on one of its hosts.
struct Place {
    /// `None` for a node, and before a member's first poll.
    host: Option<String>,
    remote: Arc<dyn Remote>,
    files: LogFiles,
    services: Vec<ServiceWatch>,
    /// The last time at which the services were as the last round has shown them.
    polled_ns: Option<i64>,
    /// The last time before which every line has been read.
    read_ns: i64,
}

/// The follower of one node. Its times are in nanoseconds since `epoch`.
pub(super) struct NodeFollower {
    orchestrator: Option<Arc<dyn Orchestrator>>,
    place: Place,
    /// The hosts that a member has left. On one that is cut off, its old container goes on.
    former: Vec<Place>,
    redactor: Redactor,
    epoch: Instant,
    /// The request that waits until the last round is out of date.
    next: Option<AwaitChange>,
    /// The time of the first poll, which follows the setup.
    began_ns: Option<i64>,
    clock_offset_ns: i64,
    /// The run directory, and what has been recorded for it.
    dir: PathBuf,
    pub(super) logs: BTreeMap<String, CollectedLog>,
    deaths: Vec<Death>,
    /// Present once the store has been set up.
    pub(super) announcements: Option<Announcements>,
    /// The first failure to write to the run directory.
    write_error: Option<String>,
    pub(super) cpu: CpuMeter,
    pub(super) machine: MachineMeter,
    /// The start of the first round that has had no answer.
    silent_since: Option<Instant>,
    /// Takes the length of each time in which the node was unreachable, when that is over.
    silences: UnboundedSender<Duration>,
}

impl NodeFollower {
    pub(super) fn new(
        remote: Arc<dyn Remote>,
        orchestrator: Option<Arc<dyn Orchestrator>>,
        services: Vec<Service>,
        dir: PathBuf,
        redactor: Redactor,
        epoch: Instant,
        silences: UnboundedSender<Duration>,
    ) -> Self {
        let first_stage = services.iter().map(|service| service.stage).min();
        let watch = |service: &Service| {
            let dependent = Some(service.stage) != first_stage;
            ServiceWatch::new(&remote.node().name, service.clone(), dependent)
        };
        let watches = services.iter().map(watch).collect();
        Self {
            orchestrator,
            place: Place::new(remote, watches),
            former: Vec::new(),
            next: None,
            redactor,
            epoch,
            began_ns: None,
            clock_offset_ns: 0,
            dir,
            logs: BTreeMap::new(),
            deaths: Vec::new(),
            announcements: None,
            write_error: None,
            machine: MachineMeter::default(),
            cpu: CpuMeter::default(),
            silent_since: None,
            silences,
        }
    }

    /// Looks at the services and reads from the logs, normally in one round trip. If it is
    /// cancelled or fails, the next poll makes up for it.
    pub(super) async fn poll(&mut self) -> anyhow::Result<()> {
        self.follow_member();
        for index in 0..self.former.len() {
            // That host may be off. `catch_up` reports one that stays so.
            let _ = timeout(FORMER_HOST_TIME, self.former_round(index)).await;
        }
        if self.place.polled_ns.is_none() {
            self.began_ns = Some(self.now());
            if let Ok(clock) = ClockReading::take(&*self.place.remote).await
                && u128::from(clock.offset_ns.unsigned_abs()) > clock.error.as_nanos()
            {
                self.clock_offset_ns = clock.offset_ns;
            }
            for watch in &self.place.services {
                for (path, length) in watch.service.preexisting_logs(&*self.place.remote).await? {
                    self.place.files.add(&path, length);
                }
            }
        }
        for _ in 0..ROUNDS_MAX {
            self.round().await?;
            if !self.place.files.is_unsettled() && self.place.files.backlog() == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Turns to a member's present container, and to the files of its host.
    fn follow_member(&mut self) {
        let Some(orchestrator) = &self.orchestrator else { return };
        let name = &self.place.remote.node().name;
        let host_now = || orchestrator.placement(name).map(|placement| placement.host);
        let host = host_now();
        let Some(remote) = orchestrator.pin(name).filter(|_| host == host_now()) else { return };
        if self.place.host.is_some() && self.place.host != host {
            let known = self.former.extract_if(.., |place| place.host == host).next();
            let next = known.unwrap_or_else(|| self.place.successor());
            self.former.push(std::mem::replace(&mut self.place, next));
        }
        (self.place.host, self.place.remote) = (host, remote);
    }

    /// Returns the deaths so far. Those of containers get their statuses from the orchestrator.
    pub(super) fn all_deaths(&self) -> Vec<Death> {
        let mut deaths = self.deaths.clone();
        let Some((orchestrator, watch)) =
            self.orchestrator.as_ref().zip(self.place.services.first())
        else {
            return deaths;
        };
        let epoch_on_host_ns =
            Utc::now().timestamp_micros() * 1000 + self.clock_offset_ns - self.now();
        let mut reports = orchestrator.events();
        while let Ok((seen, event)) = reports.try_recv() {
            let Action::Exited { member, code } = event.action else { continue };
            let seen_ns = seen.saturating_duration_since(self.epoch).as_nanos() as i64;
            let stamp_ns = event.stamp_ms.map(|ms| ms.saturating_mul(1_000_000) - epoch_on_host_ns);
            let from_ns = stamp_ns.unwrap_or(seen_ns - STAMP_NS).min(seen_ns);
            let at = Span { from_ns, to_ns: seen_ns.min(from_ns + STAMP_NS) };
            let status = ExitStatus::from_shell(code);
            // While a store comes up, its containers commonly exit until their peers are there.
            let since_ns = if status.is_program_error() { Some(0) } else { self.began_ns };
            if member == watch.template.node && since_ns.is_some_and(|since_ns| since_ns < at.to_ns)
            {
                let seen_ns = at.to_ns + STAMP_NS;
                exits::merge(
                    &mut deaths,
                    Death { status: Some(status), at, seen_ns, ..watch.template.clone() },
                );
            }
        }
        deaths
    }

    /// Waits until the node tells of something new, or for a few seconds. Others can poll meanwhile.
    pub(super) async fn await_change(follower: &Mutex<Self>) {
        let mut own = follower.lock().await;
        let Some(request) = own.next.take().filter(|_| own.is_settled()) else { return };
        let remote = Arc::clone(&own.place.remote);
        let sent = Instant::now();
        drop(own);
        let reply = timeout(QUIET_MAX + UNREACHABLE_AFTER, remote.ask(request)).await;
        let mut own = follower.lock().await;
        match reply {
            // Whatever the next round brings has happened after this.
            Ok(Ok(Some(quiet))) => {
                let quiet_ns = (sent + quiet - own.epoch).as_nanos() as i64;
                own.place.polled_ns = own.place.polled_ns.max(Some(quiet_ns));
                own.place.read_ns = own.place.read_ns.max(quiet_ns);
            }
            Ok(Ok(None) | Err(_)) => {}
            Err(_) => drop(own.silent_since.get_or_insert(sent + QUIET_MAX)),
        }
    }

    /// Returns whether a further round can bring only what has not happened yet.
    fn is_settled(&self) -> bool {
        let is_read = self.place.files.backlog() == 0
            && !self.place.files.is_unsettled()
            && !self.place.files.is_in_mid_line();
        is_read && !self.place.services.iter().any(ServiceWatch::has_pending)
    }

    /// Reads everything that has happened until now, but does not chase a log that keeps growing.
    pub(super) async fn catch_up(&mut self) -> anyhow::Result<()> {
        self.poll().await?;
        for index in 0..self.former.len() {
            self.former_round(index).await?;
        }
        let goal = self.place.files.bytes_read() + self.place.files.backlog();
        while self.place.files.backlog() > 0 && self.place.files.bytes_read() < goal {
            self.poll().await?;
        }
        if self.place.services.iter().any(ServiceWatch::has_pending)
            || self.place.files.is_in_mid_line()
        {
            sleep(STATUS_DELAY).await;
            self.poll().await?;
        }
        Ok(())
    }

    pub(super) const fn has_no_services(&self) -> bool {
        self.place.services.is_empty()
    }

    /// Completes the copies, and returns a message for each that is incomplete.
    pub(super) fn finish(&mut self) -> Vec<String> {
        let now = Span { from_ns: self.place.read_ns, to_ns: self.now() };
        let names = self.place.files.names().map(|name| (name.clone(), Change::Lines(Vec::new())));
        let empty: Vec<_> = names.collect();
        let places = self.former.iter_mut().chain([&mut self.place]);
        let last_lines = Vec::from_iter(places.flat_map(|place| place.files.flush()));
        for (name, change) in last_lines.into_iter().chain(empty) {
            self.record(name, change, now);
        }
        self.place.files.problems().into_iter().chain(self.write_error.clone()).collect()
    }

    /// Takes the lines and the deaths from a host that the member has left.
    async fn former_round(&mut self, index: usize) -> anyhow::Result<()> {
        let sent_ns = self.now();
        let report = self.former[index].remote.ask(self.former[index].query()).await?;
        let received_ns = self.now();
        let place = &mut self.former[index];
        let poll = Poll {
            previous_ns: place.polled_ns.replace(sent_ns).unwrap_or(0),
            sent_ns,
            received_ns,
        };
        for (watch, status) in place.services.iter_mut().zip(report.statuses) {
            self.deaths.extend(watch.update(status, poll));
        }
        let written =
            Span { from_ns: std::mem::replace(&mut place.read_ns, sent_ns), to_ns: received_ns };
        for (name, change) in place.files.update(&report.files) {
            self.record(name, change, written);
        }
        Ok(())
    }

    async fn round(&mut self) -> anyhow::Result<()> {
        let query = self.place.query();
        let sent_ns = self.now();
        self.silent_since.get_or_insert_with(Instant::now);
        let report = self.place.remote.ask(query).await?;
        let silence = self.silent_since.take().map(|since| since.elapsed());
        if let Some(silence) = silence.filter(|&time| time > UNREACHABLE_AFTER) {
            // Nobody listens after the workload has ended.
            let _ = self.silences.send(silence);
        }
        let previous_ns = self.place.polled_ns.replace(sent_ns).unwrap_or(0);
        let poll = Poll { previous_ns, sent_ns, received_ns: self.now() };

        self.cpu.add(Some(&self.place.remote.node().name), report.cpu_waits, poll.received_ns);
        self.machine.add(report.machine, poll.since_previous());
        for (watch, status) in self.place.services.iter_mut().zip(report.statuses) {
            for death in watch.update(status, poll) {
                self.deaths.push(Death { lacked_memory: self.machine.explains(&death), ..death });
            }
        }
        self.next = report.next;
        let written = Span { from_ns: self.place.read_ns, to_ns: poll.received_ns };
        for (name, change) in self.place.files.update(&report.files) {
            if let (Some(announcements), Change::Lines(text)) = (&mut self.announcements, &change) {
                announcements.read(text, poll.received_ns);
            }
            self.record(name, change, written);
        }
        if self.place.files.backlog() == 0 && !self.place.files.is_unsettled() {
            if let Some(announcements) = &mut self.announcements {
                announcements.judge(&self.deaths);
            }
            self.place.read_ns = sent_ns;
        }
        Ok(())
    }

    fn record(&mut self, name: String, change: Change, written: Span) {
        let node = self.place.remote.node().name.to_string();
        let file = format!("nodes/{node}/{name}");
        let path = self.dir.join(&file);
        if !self.logs.contains_key(&name) {
            note_own_file(&self.dir, &file);
        }
        let new = CollectedLog {
            node,
            file,
            clock_offset_ns: self.clock_offset_ns,
            ..Default::default()
        };
        let log = self.logs.entry(name).or_insert(new);
        let Change::Lines(bytes) = change else { return log.truncations.push(written) };
        let lines = || bytes.split_inclusive(|&byte| byte == b'\n');
        // Unredacted text never enters the run directory.
        let redacted = (!self.redactor.is_empty())
            .then(|| lines().map(|line| self.redactor.log_line(line)).collect::<Vec<_>>().concat());
        let text = redacted.as_ref().unwrap_or(&bytes);
        let append = || -> anyhow::Result<()> {
            ensure!(log.bytes < COPY_BYTES_MAX, "it exceeds {} GiB", COPY_BYTES_MAX >> 30);
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            Ok(File::options().create(true).append(true).open(&path)?.write_all(text)?)
        };
        if let Err(error) = append() {
            self.write_error.get_or_insert(format!("write {}: {error}", log.file));
        } else if !bytes.is_empty() {
            let before = log.batches.last().map_or(0, |batch| batch.last_line);
            log.batches.push(Batch { last_line: before + lines().count() as u64, written });
            log.bytes += text.len() as u64;
        }
    }

    fn now(&self) -> i64 {
        self.epoch.elapsed().as_nanos() as i64
    }
}

impl Place {
    fn new(remote: Arc<dyn Remote>, services: Vec<ServiceWatch>) -> Self {
        let files =
            LogFiles::new(&Vec::from_iter(services.iter().map(|watch| watch.service.clone())));
        Self { host: None, remote, files, services, polled_ns: None, read_ns: 0 }
    }

    /// Returns the state for a host on which the member has appeared since the last round.
    fn successor(&self) -> Self {
        let fresh = Self::new(
            Arc::clone(&self.remote),
            self.services.iter().map(ServiceWatch::fresh).collect(),
        );
        Self { polled_ns: self.polled_ns, read_ns: self.read_ns, ..fresh }
    }

    fn query(&self) -> Query {
        let services = self.services.iter().map(|watch| watch.service.id()).collect();
        Query { services, files: self.files.query() }
    }
}
