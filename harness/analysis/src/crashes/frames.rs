//! Finds the functions at the top of a stack trace. Line numbers are left out, since they change with every build.

use std::sync::LazyLock;

use regex::Regex;

use super::message::regex;
use crate::LogLine;

/// The frames that identify a crash. One alone may be a helper that many callers share.
const FRAMES_MAX: usize = 3;

/// A frame of Go, the JVM and .NET, Node, Rust, gdb and the sanitizers, or glibc's `backtrace`.
static FRAME: LazyLock<Regex> = LazyLock::new(|| {
    regex(concat!(
        r"^([\w./%-]+\.[\w.(*)\[\]-]+)\([^()]*\)$",
        r"|^\s+at (?:async |new )?([\w.$<>/]+) ?\(",
        r"|^\s+\d+:\s+(?:0x\w+ - )?(\S+?::.+?)(?:::h[0-9a-f]{16})?$",
        r"|^\s*#\d+\s+0x\w+ in ([\w:~]+)",
        r"|\((\w+)\+0x\w+\) ?\[0x",
    ))
});
static PYTHON_FRAME: LazyLock<Regex> =
    LazyLock::new(|| regex(r#"^\s+File "(?:.*/)?(.+)", line \d+, in (.+)"#));
/// The frames through which every crash passes: those of runtimes, loggers and handlers of signals.
static COMMON: LazyLock<Regex> = LazyLock::new(|| {
    regex(concat!(
        r"^(?:runtime[./]|log\.|java[.x]|jdk\.|sun\.|System\.|<?(?:std|core|alloc)::|_)",
        r"|(?i)zap|logrus|logger|backtrace|stack_?trace|panic|fatal|abort|assert|raise|unwind|signal|sigsegv",
    ))
});

/// The frame of a thread that was only waiting, in a report that has the traces of all threads.
static WAITING: LazyLock<Regex> =
    LazyLock::new(|| regex(r"\(_*(?:pthread_cond_\w*wait|epoll_p?wait|(?:clock_)?nanosleep)\+0x"));

/// Returns the innermost functions of the store in a crash report, innermost first.
pub(super) fn top(lines: &[LogLine]) -> Vec<String> {
    // The JVM prints the root cause last, and Python the exception that ended the program.
    let begins_trace =
        |line: &LogLine| line.text.starts_with("Caused by: ") || line.text.starts_with("Traceback");
    let trace = &lines[lines.iter().rposition(begins_trace).unwrap_or(0)..];
    let mut frames = Vec::new();
    let threads = trace.split(|line| line.text.trim().is_empty());
    let running = threads.filter(|thread| !thread.iter().any(|line| WAITING.is_match(&line.text)));
    for line in running.flatten() {
        let text = line.text.trim_end();
        if let Some(frame) = PYTHON_FRAME.captures(text) {
            // Python prints the innermost frame last.
            frames.insert(0, format!("{}:{}", &frame[1], &frame[2]));
        } else if let Some(frame) = FRAME.captures(text) {
            frames.extend(frame.iter().skip(1).flatten().map(|name| name.as_str().to_owned()));
        } else if text.starts_with("goroutine ") && !frames.is_empty() {
            break;
        }
    }
    frames.retain(|frame| !COMMON.is_match(frame));
    frames.truncate(FRAMES_MAX);
    frames
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_top_frames_are_the_stores_own_in_each_runtime() {
        for (report, expected) in [
            (
                "panic: x\n\ngoroutine 1 [running]:\npanic({0x1, 0x2})\n\t/p.go:1\ngo.uber.org/zap.(*Logger).Panic(0x1)\n\
                 db/wal.(*Log).Cut(0x0, {0x1})\n\t/w.go:8 +0x21\nmain.run(...)\n\ngoroutine 2 [select]:\nmain.idle()",
                "db/wal.(*Log).Cut main.run",
            ),
            (
                "a.E: x\n\tat db.Main.run(M.java:1)\nCaused by: b.E\n\tat java.io.F.read(F.java:2)\n\tat db.Log.open(L.java:3)",
                "db.Log.open",
            ),
            (
                "Traceback (most recent call last):\n  File \"/a/db.py\", line 1, in run\n  File \"db.py\", line 9, in get",
                "db.py:get db.py:run",
            ),
            (
                "stack backtrace:\n   0: core::panicking::panic\n   1: db::wal::cut::h0123456789abcdef\n      at src/wal.rs:1",
                "db::wal::cut",
            ),
            (
                "/lib/libc.so.6(+0x3c050)[0x7f]\ndb(dictFind+0x2a)[0x55]\n#1 0x00005 in serve (c=1) at a.c:3",
                "dictFind serve",
            ),
            (
                "7 worker\nlibc.so.6(pthread_cond_wait+0x128) [0x7f]\ndb(popJob+0x6b) [0x55]\n\n6 db *\ndb(serve+0x4b0) [0x55]",
                "serve",
            ),
            ("TypeError: x\n    at Log.cut (/db/log.js:1:2)", "Log.cut"),
            ("FATAL: could not open file (No such file)", ""),
        ] {
            let lines =
                report.lines().map(|text| LogLine { text: text.into(), ..LogLine::default() });
            assert_eq!(top(&Vec::from_iter(lines)).join(" "), expected);
        }
    }
}
