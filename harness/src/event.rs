//! Progress events of a run. The runner and the analysis emit them and never print.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use deposed_analysis::Check;
use deposed_core::plan::Plan;

use crate::interpreter::RunEvent;

/// A progress event.
#[derive(Debug, Clone)]
pub enum Event {
    /// The plan was written.
    Planned {
        /// The plan, without secrets.
        plan: Box<Plan>,
        /// The run directory.
        dir: String,
    },
    /// A step started.
    Begun {
        /// The step: `connect`, `preflight`, `setup`, `heal`, `collect` or `teardown`.
        step: &'static str,
    },
    /// Something that may take long has started, such as an installation.
    Working {
        /// A description: `installing etcd-server on n1`.
        activity: String,
    },
    /// A step succeeded.
    Done {
        /// The step.
        step: &'static str,
        /// A one-line summary.
        detail: String,
        /// The step's duration in milliseconds.
        took_ms: u64,
    },
    /// The interpreter made progress.
    Run {
        /// The interpreter's event.
        run: RunEvent,
    },
    /// A checker started.
    Checking {
        /// The checker's name.
        checker: String,
        /// The checker's time budget in seconds.
        budget_s: u64,
    },
    /// A checker finished.
    Checked {
        /// The checker's result.
        check: Box<Check>,
    },
    /// Something went wrong that does not stop the run.
    Warned {
        /// The message.
        warning: String,
    },
}

/// A cloneable handle that delivers events to one listener, one at a time.
#[derive(Clone)]
pub struct Events(Arc<Mutex<dyn FnMut(Event) + Send>>);

impl Events {
    /// Wraps a listener. `Events::new(drop)` discards all events.
    pub fn new(listener: impl FnMut(Event) + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(listener)))
    }

    /// Delivers an event.
    pub fn emit(&self, event: Event) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)(event);
    }

    /// Announces a step, and returns the function that reports its success with a summary.
    pub(crate) fn step(&self, step: &'static str) -> impl FnOnce(&str) + use<> {
        self.emit(Event::Begun { step });
        let events = self.clone();
        let start = Instant::now();
        move |detail| {
            let took_ms = start.elapsed().as_millis() as u64;
            events.emit(Event::Done { step, detail: detail.into(), took_ms });
        }
    }

    /// Announces something that may take long.
    pub(crate) fn working(&self, activity: impl Into<String>) {
        self.emit(Event::Working { activity: activity.into() });
    }

    /// Logs and delivers a warning.
    pub fn warn(&self, warning: impl Into<String>) {
        let warning = warning.into();
        tracing::warn!(%warning);
        self.emit(Event::Warned { warning });
    }
}
