//! Writes to standard output and standard error.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::Failure;
use crate::event::{Event, Events};

/// Prints text to standard output. A closed pipe, as with `| head`, is not an error.
pub(crate) fn out(text: &str) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::infrastructure(anyhow::anyhow!("write to standard output: {error}")))
        }
        _ => Ok(()),
    }
}

/// Prints a line to standard error. Errors are ignored, so a lost terminal cannot stop healing.
pub(crate) fn note(line: &str) {
    // Messages quote plans and logs, which may come from elsewhere.
    let line = &deposed_core::visible(line);
    // A file or a pipe gets each message on one line, where it can be searched for.
    let text = match io::stderr().is_terminal() {
        true => deposed_report::wrap("deposed: ", line),
        false => format!("deposed: {line}"),
    };
    let _ = writeln!(io::stderr(), "{text}");
}

/// Joins items into newline-terminated lines.
pub(super) fn lines(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| format!("{item}\n")).collect()
}

/// Starts a spinner with the elapsed time if the event begins a step or a check. It is drawn only
/// if standard error is a terminal, and is cleared when dropped.
pub(super) fn spinner(event: &Event) -> Option<ProgressBar> {
    let (label, message) = match event {
        Event::Begun { step } => (*step, String::new()),
        Event::Checking { checker, budget_s } => {
            ("check", format!("of at most {budget_s}s  {checker}"))
        }
        _ => return None,
    };
    start_spinner(label, message)
}

fn start_spinner(label: &'static str, message: String) -> Option<ProgressBar> {
    let style =
        ProgressStyle::with_template(" {prefix:9} {spinner} {elapsed_precise} {wide_msg}").ok()?;
    let spinner =
        ProgressBar::new_spinner().with_style(style).with_prefix(label).with_message(message);
    if !spinner.is_hidden() {
        spinner.enable_steady_tick(Duration::from_millis(200));
    }
    Some(spinner)
}

/// The display of slow steps on standard error: a line for each, and on a terminal the time that
/// the current one has taken.
#[derive(Default)]
pub(super) struct Steps(Option<ProgressBar>);

impl Steps {
    /// Announces a step, which ends the previous one.
    pub(super) fn begin(&mut self, description: &str) {
        self.end();
        note(description);
        self.0 = start_spinner("", String::new());
    }

    /// Shows a bar for the part that is `done`. Without a terminal, only a status that `is_notable` is printed.
    pub(super) fn progress(&mut self, done: f64, status: &str, is_notable: bool) {
        const LENGTH: u64 = 1000;
        if self.0.as_ref().is_none_or(|bar| bar.length().is_none()) {
            self.end();
            let style = ProgressStyle::with_template(" {bar:16} {wide_msg}").ok();
            self.0 = style.map(|style| ProgressBar::new(LENGTH).with_style(style));
        }
        let Some(bar) = &self.0 else { return };
        bar.set_position((done * LENGTH as f64) as u64);
        bar.set_message(deposed_core::visible(status));
        if is_notable && bar.is_hidden() {
            note(status);
        }
    }

    /// Removes the spinner of the current step.
    pub(super) fn end(&mut self) {
        self.0.take().inspect(ProgressBar::finish_and_clear);
    }

    /// Prints a line while the current step goes on.
    pub(super) fn note(&self, line: &str) {
        self.0.as_ref().map_or_else(|| note(line), |spinner| spinner.suspend(|| note(line)));
    }
}

/// Runs `work`, and shows the [`Steps`] that it announces through its argument.
pub(super) fn with_progress<T>(work: impl FnOnce(&mut dyn FnMut(&str)) -> T) -> T {
    let mut steps = Steps::default();
    work(&mut |description| steps.begin(description))
}

/// Creates a listener that shows warnings and the progress of checks on standard error.
pub(super) fn stderr_events() -> Events {
    let mut active: Option<ProgressBar> = None;
    Events::new(move |event| {
        active.take().inspect(ProgressBar::finish_and_clear);
        active = spinner(&event);
        if let Event::Warned { warning } = event {
            note(&warning);
        }
    })
}
