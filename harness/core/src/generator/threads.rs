//! The bookkeeping of busy threads and their logical processes.

use deposed_history::OpType;

use super::{Context, Thread};

/// The state of all threads, kept by the runner or the simulator.
#[derive(Debug, Clone)]
pub struct Threads {
    all: Vec<Thread>,
    free: Vec<Thread>,
    processes: Vec<u32>,
}

impl Threads {
    /// Creates idle threads; thread `n` starts as process `n`.
    pub fn new(concurrency: usize) -> Self {
        let all: Vec<Thread> = (0..concurrency).collect();
        let processes = (0..u32::try_from(concurrency).expect("fewer than 2^32 threads")).collect();
        Self { free: all.clone(), all, processes }
    }

    /// Builds the generator context for a time, in nanoseconds since the start of the run.
    pub fn context(&self, time: u64) -> Context<'_> {
        Context { time, free: &self.free, threads: &self.all, processes: &self.processes }
    }

    /// The process a thread runs.
    pub fn process(&self, thread: Thread) -> u32 {
        self.processes[thread]
    }

    /// Whether every thread is free.
    pub fn idle(&self) -> bool {
        self.free.len() == self.all.len()
    }

    /// Takes the threads for which `keep` is false away from the generators. All must be idle.
    pub fn retain(&mut self, keep: impl Fn(Thread) -> bool) {
        assert!(self.idle(), "a busy thread cannot be taken away");
        self.all.retain(|&thread| keep(thread));
        self.free.clone_from(&self.all);
    }

    /// Marks a thread as busy.
    ///
    /// # Panics
    /// If it is busy already.
    pub fn begin(&mut self, thread: Thread) {
        match self.free.binary_search(&thread) {
            Ok(position) => drop(self.free.remove(position)),
            Err(_) => panic!("thread {thread} is not free"),
        }
    }

    /// Marks a thread as free. After an `info` its process is retired, and the thread continues as
    /// process + concurrency.
    ///
    /// # Panics
    /// If it is free already.
    pub fn end(&mut self, thread: Thread, kind: OpType) {
        match self.free.binary_search(&thread) {
            Ok(_) => panic!("thread {thread} has nothing to end"),
            Err(position) => self.free.insert(position, thread),
        }
        if kind == OpType::Info {
            self.processes[thread] += self.processes.len() as u32;
        }
    }
}
