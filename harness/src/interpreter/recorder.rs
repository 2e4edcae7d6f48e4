//! Writes the history file during the run.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use deposed_core::NotRecorded;
use deposed_history::{Header, Op, jsonl};

use super::Clock;
use crate::redact::Redactor;
use crate::run_dir::{HISTORY, advice};

/// Buffer size at which the recorder flushes by itself.
const BUFFER_BYTES_MAX: usize = 1 << 20;

/// The writer of a run's history file.
///
/// [`Recorder::flush`] passes buffered events to the operating system, so they survive a crash of
/// this process. After an error nothing more is written, and the file ends with a complete line.
#[derive(Debug)]
pub struct Recorder {
    file: File,
    path: PathBuf,
    clock: Clock,
    buffer: Vec<u8>,
    next_index: u64,
    last_time: u64,
    bytes_written: u64,
    /// Number of events in the file, and the time of the last one in nanoseconds.
    written: (u64, u64),
    failed: Option<NotRecorded>,
    redactor: Redactor,
    subscriber: Option<mpsc::Sender<Op>>,
}

impl Recorder {
    /// Creates the history file in `dir` and starts the run's clock.
    ///
    /// # Errors
    /// If the file exists or cannot be written.
    pub fn create(dir: &Path, header: Header) -> Result<Self, String> {
        let path = dir.join(HISTORY);
        let file = File::create_new(&path).map_err(|error| failure("create", &path, &error))?;
        let clock = Clock::start();
        let mut recorder = Self {
            file,
            path,
            clock,
            buffer: Vec::new(),
            next_index: 0,
            last_time: 0,
            bytes_written: 0,
            written: (0, 0),
            failed: None,
            redactor: Redactor::default(),
            subscriber: None,
        };
        let header = Header { start_wall_ns: Some(clock.start_wall_ns()), ..header };
        jsonl::write_header(&mut recorder.buffer, &header);
        recorder.flush().map_err(|error| error.reason)?;
        Ok(recorder)
    }

    /// Removes secrets from all further events.
    pub fn redact(&mut self, redactor: Redactor) {
        self.redactor = redactor;
    }

    /// Returns a channel that receives a copy of all further events.
    pub fn subscribe(&mut self) -> mpsc::Receiver<Op> {
        let (sender, receiver) = mpsc::channel();
        self.subscriber = Some(sender);
        receiver
    }

    /// The clock events are stamped with.
    pub const fn clock(&self) -> Clock {
        self.clock
    }

    /// Number of events recorded, which is also the next index.
    pub const fn events(&self) -> u64 {
        self.next_index
    }

    /// Buffers an event, assigning its index and a time no earlier than that of the previous event.
    ///
    /// A completion can arrive with an earlier timestamp than an invocation that is already
    /// recorded. Moving it forward only widens its interval, which is sound.
    pub fn append(&mut self, op: &mut Op) {
        self.redactor.op(op);
        op.index = self.next_index;
        op.time = op.time.max(self.last_time);
        if self.failed.is_some() {
            return;
        }
        self.next_index += 1;
        self.last_time = op.time;
        jsonl::write_op(&mut self.buffer, op);
        self.subscriber.take_if(|subscriber| subscriber.send(op.clone()).is_err());
        if self.buffer.len() >= BUFFER_BYTES_MAX {
            // The next flush reports the error.
            let _ = self.flush();
        }
    }

    /// Writes all buffered events.
    ///
    /// # Errors
    /// If this or an earlier write failed.
    pub fn flush(&mut self) -> Result<(), NotRecorded> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.file.write_all(&self.buffer).map_err(|error| self.fail("write", &error))?;
        self.bytes_written += self.buffer.len() as u64;
        self.written = (self.next_index, self.last_time);
        self.buffer.clear();
        Ok(())
    }

    /// Flushes and syncs the file.
    ///
    /// # Errors
    /// If this or an earlier write failed.
    pub fn finish(&mut self) -> Result<(), NotRecorded> {
        self.flush()?;
        self.file.sync_all().map_err(|error| self.fail("sync", &error))
    }

    fn fail(&mut self, action: &'static str, error: &io::Error) -> NotRecorded {
        let mut error = NotRecorded { reason: failure(action, &self.path, error) };
        let (events, last) = self.written;
        error.reason += &format!(
            "; recording stopped after {events} events, {:.1} s into the run: these are kept, and \
             `deposed check` can check them",
            last as f64 / 1e9
        );
        // Remove a partial line. If that fails too, readers ignore a torn last line.
        let _ = self.file.set_len(self.bytes_written);
        self.buffer = Vec::new();
        self.next_index = events;
        self.failed = Some(error.clone());
        error
    }
}

/// Describes an I/O error, with advice.
fn failure(action: &str, path: &Path, error: &io::Error) -> String {
    format!("{action} {}: {error}{}", path.display(), advice(error))
}

#[cfg(test)]
mod tests {
    use deposed_history::{OpType, Process, Value};

    use super::*;

    /// Events that could not be written leave no hole in the indices.
    #[test]
    fn lost_events_are_not_counted() {
        let dir = tempfile::tempdir().unwrap();
        let mut recorder = Recorder::create(dir.path(), Header::default()).unwrap();
        let mut op = Op::new(OpType::Info, Process::Nemesis, "kill", Value::Nil);
        recorder.append(&mut op);
        recorder.flush().unwrap();
        recorder.file = File::options().write(true).open("/dev/full").unwrap();
        recorder.append(&mut op);
        assert_eq!(recorder.events(), 2);
        assert!(recorder.flush().is_err());
        assert_eq!(recorder.events(), 1);
    }
}
