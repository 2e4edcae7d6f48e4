//! The framing protocol that runs many commands through one `/bin/sh`.
//!
//! A request is the line `NUMBER SECONDS STDIN_LENGTH SCRIPT`, followed by stdin. The response is
//! `TOKEN NUMBER STATUS OUT_LENGTH ERR_LENGTH`, followed by both outputs. The random token and the
//! lengths ensure that neither output nor a truncated stream can pass for a response. Output is
//! buffered in files on the node, so a daemon that inherits it cannot write into the stream.
//!
//! The line `NUMBER` is a ping. `NUMBER SCRIPT` makes the shell exec the script, which takes over
//! the stream.

use std::io::{ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use deposed_core::{Command, Output, quote};

use crate::cluster::inventory::Secret;

/// The extra time for the shell to report that it killed a command at its deadline.
pub(super) const GRACE: Duration = Duration::from_secs(1);
/// The limit on a command's stdout and stderr together.
pub(super) const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// The limit on banners and other login output before the shell starts.
const NOISE_BYTES_MAX: usize = 64 << 10;

/// The limit on the length of a response line.
const LINE_BYTES_MAX: usize = 4 << 20;

/// A byte stream to a node, with a deadline.
pub(super) trait Stream: Read + Write {
    /// Past this moment reads and writes fail with [`ErrorKind::TimedOut`].
    fn set_deadline(&mut self, deadline: Instant);
}

/// The way in which the login user starts the shell.
#[derive(Debug, Clone)]
pub(super) enum Launch {
    Plain,
    /// Through passwordless sudo.
    Sudo,
    /// Through a sudo that may ask for this password.
    SudoPassword(Secret),
}

impl Launch {
    /// Returns the command line, in syntax that all login shells share.
    pub(super) fn command(&self, token: &str) -> String {
        let shell = format!("/bin/sh -c 'echo {token}; exec /bin/sh'");
        match self {
            Self::Plain => shell,
            Self::Sudo => format!("sudo -n {shell}"),
            Self::SudoPassword(_) => format!("sudo -S -p {} {shell}", prompt(token)),
        }
    }
}

/// A failure to get a command's output. Only after `Killed` is the shell still usable.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ShellError {
    /// The command was killed at its deadline.
    Killed,
    /// Nothing arrived before the deadline.
    TimedOut,
    /// The stream broke or violated the protocol.
    Lost(String),
    /// The output of this many bytes exceeds the limit.
    TooLarge(u64),
}

impl From<std::io::Error> for ShellError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            ErrorKind::TimedOut => Self::TimedOut,
            ErrorKind::UnexpectedEof => Self::Lost("the node closed it".to_owned()),
            _ => Self::Lost(error.to_string()),
        }
    }
}

/// A running shell.
pub(super) struct Shell<W> {
    stream: W,
    token: String,
    frames: u64,
    unread: Vec<u8>,
    dir: String,
}

impl<W: Stream> Shell<W> {
    /// Starts the protocol on a stream that runs [`Launch::command`].
    ///
    /// `orphan` is the directory of an abandoned shell, whose running command is killed.
    pub(super) fn start(
        stream: W,
        token: &str,
        launch: &Launch,
        orphan: Option<&str>,
        deadline: Instant,
    ) -> Result<Self, ShellError> {
        let mut shell = Self {
            stream,
            token: token.to_owned(),
            frames: 0,
            unread: Vec::new(),
            dir: String::new(),
        };
        shell.stream.set_deadline(deadline);
        shell.enter(launch)?;
        let script = SERVE.replace("@TOKEN@", token).replace("@ORPHAN@", orphan.unwrap_or("/-"));
        shell.stream.write_all(script.as_bytes())?;
        let line = shell.line()?;
        match line.strip_prefix(token).map(str::trim) {
            Some(dir) if dir.starts_with('/') => dir.clone_into(&mut shell.dir),
            Some(reason) => return Err(ShellError::Lost(reason.to_owned())),
            None => return Err(ShellError::Lost(format!("unexpected shell output `{line}`"))),
        }
        Ok(shell)
    }

    /// Returns the shell's temporary directory on the node.
    pub(super) fn dir(&self) -> &str {
        &self.dir
    }

    pub(super) fn stream(&self) -> &W {
        &self.stream
    }

    /// A round trip that runs nothing.
    pub(super) fn ping(&mut self, deadline: Instant) -> Result<(), ShellError> {
        self.frames += 1;
        self.stream.set_deadline(deadline);
        self.stream.write_all(format!("{}\n", self.frames).as_bytes())?;
        self.header().map(|_| ())
    }

    /// Runs a command. It is killed on the node when the deadline comes, connection or not.
    pub(super) fn run(
        &mut self,
        command: &Command,
        deadline: Instant,
    ) -> Result<Output, ShellError> {
        self.frames += 1;
        self.stream.set_deadline(deadline + GRACE);
        let seconds = deadline.saturating_duration_since(Instant::now()).as_secs_f64().max(0.001);
        let line = format!(
            "{} {seconds:.3} {} {}\n",
            self.frames,
            command.stdin.len(),
            quote_line(&command.script)
        );
        self.stream.write_all(line.as_bytes())?;
        self.stream.write_all(&command.stdin)?;
        let (status, out_length, err_length) = self.header()?;
        if out_length + err_length > OUTPUT_BYTES_MAX {
            return Err(ShellError::TooLarge(out_length + err_length));
        }
        let stdout = self.bytes(out_length)?;
        let stderr = self.bytes(err_length)?;
        if status == 128 + 9 && Instant::now() >= deadline {
            return Err(ShellError::Killed);
        }
        Ok(Output { status, stdout, stderr })
    }

    /// Replaces the shell with a program that answers lines.
    pub(super) fn exec(mut self, script: &str, deadline: Instant) -> Result<Lines<W>, ShellError> {
        self.stream.set_deadline(deadline);
        self.stream.write_all(format!("0 {}\n", quote_line(script)).as_bytes())?;
        Ok(Lines(self))
    }

    /// Waits for the first token, answering sudo's prompt once.
    fn enter(&mut self, launch: &Launch) -> Result<(), ShellError> {
        let prompt = prompt(&self.token);
        let mut asked = false;
        loop {
            if let Some(at) = find(&self.unread, format!("{}\n", self.token).as_bytes()) {
                self.unread.drain(..at + self.token.len() + 1);
                return Ok(());
            }
            if let Some(at) = find(&self.unread, prompt.as_bytes()) {
                self.unread.drain(..at + prompt.len());
                match launch {
                    Launch::SudoPassword(secret) if !asked => {
                        self.stream.write_all(format!("{}\n", secret.expose()).as_bytes())?;
                        asked = true;
                    }
                    _ => return Err(ShellError::Lost("sudo: the password is wrong".to_owned())),
                }
                continue;
            }
            let noise = |unread: &[u8]| String::from_utf8_lossy(unread).trim().to_owned();
            if self.unread.len() > NOISE_BYTES_MAX {
                return Err(ShellError::Lost("the login shell printed too much output".to_owned()));
            }
            match self.fill() {
                Ok(()) => {}
                Err(ShellError::Lost(reason)) if self.unread.is_empty() => {
                    return Err(ShellError::Lost(reason));
                }
                Err(ShellError::Lost(_)) => return Err(ShellError::Lost(noise(&self.unread))),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads a response header: the status and the lengths of both outputs.
    fn header(&mut self) -> Result<(i32, u64, u64), ShellError> {
        let line = self.line()?;
        let malformed = || ShellError::Lost(format!("unexpected shell output `{line}`"));
        let mut words = line.split(' ');
        if words.next() != Some(&self.token) || words.next() != Some(&self.frames.to_string()) {
            return Err(malformed());
        }
        let rest: Vec<&str> = words.collect();
        if let ["error", reason @ ..] = rest.as_slice() {
            return Err(ShellError::Lost(reason.join(" ")));
        }
        let [status, out_length, err_length] = rest.as_slice() else { return Err(malformed()) };
        match (status.parse(), out_length.parse(), err_length.parse()) {
            (Ok(status), Ok(out_length), Ok(err_length)) => Ok((status, out_length, err_length)),
            _ => Err(malformed()),
        }
    }

    fn line(&mut self) -> Result<String, ShellError> {
        let mut scanned = 0;
        loop {
            if let Some(at) = self.unread[scanned..].iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.unread.drain(..=scanned + at).collect();
                return Ok(String::from_utf8_lossy(&line[..scanned + at]).into_owned());
            }
            scanned = self.unread.len();
            if scanned > LINE_BYTES_MAX {
                return Err(ShellError::Lost("a response line is too long".to_owned()));
            }
            self.fill()?;
        }
    }

    fn bytes(&mut self, length: u64) -> Result<Vec<u8>, ShellError> {
        let length = usize::try_from(length).expect("no longer than OUTPUT_BYTES_MAX");
        let buffered = length.min(self.unread.len());
        let mut bytes: Vec<u8> = self.unread.drain(..buffered).collect();
        bytes.resize(length, 0);
        self.stream.read_exact(&mut bytes[buffered..])?;
        Ok(bytes)
    }

    fn fill(&mut self) -> Result<(), ShellError> {
        let mut chunk = [0; 16 << 10];
        match self.stream.read(&mut chunk)? {
            0 => Err(ShellError::Lost("the node closed it".to_owned())),
            count => {
                self.unread.extend_from_slice(&chunk[..count]);
                Ok(())
            }
        }
    }
}

/// A program that answers lines.
pub(super) struct Lines<W>(Shell<W>);

impl<W: Stream> Lines<W> {
    /// Sends a line and returns the response line.
    pub(super) fn ask(&mut self, line: &str, deadline: Instant) -> Result<String, ShellError> {
        self.0.stream.set_deadline(deadline);
        self.0.stream.write_all(format!("{line}\n").as_bytes())?;
        self.0.line()
    }
}

/// Quotes a script as one word on one line. The server's variable `n` holds a newline.
fn quote_line(script: &str) -> String {
    script.split('\n').map(quote).collect::<Vec<_>>().join("\"$n\"")
}

/// Returns a sudo prompt that is recognizable and needs no quoting.
fn prompt(token: &str) -> String {
    format!("sudo-{token}:")
}

fn find(haystack: &[u8], needle: &[u8]) -> Option<usize> {
    haystack.windows(needle.len()).position(|window| window == needle)
}

/// The server side of the protocol.
///
/// `read` and GNU `head -c` consume no more input than they need. `timeout` kills the command's
/// process group even if the connection is gone. The directory is in memory where possible, so that
/// commands work on a full disk. Signals are trapped, not ignored, because commands would inherit
/// that. Scripts near the 128 KiB argument limit go through a file. Starting programs is most of
/// the cost of a command, so its files are emptied at once, and removed with those of others.
const SERVE: &str = r#"
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
LC_ALL=C
export PATH LC_ALL
umask 022
cd /
exec 2>/dev/null
n='
'
orphan=$(cat "@ORPHAN@/pid") && [ "$(cat "/proc/$orphan/comm")" = timeout ] && kill -9 "-$orphan"
for tool in timeout head mktemp wc; do
    command -v "$tool" >/dev/null || { echo "@TOKEN@ needs '$tool': install coreutils"; exit 1; }
done
for parent in /dev/shm /run /tmp; do
    dir=$(mktemp -d "$parent/deposed-shell.XXXXXX") && break
done
[ -d "$dir" ] || { echo "@TOKEN@ cannot write to any of /dev/shm, /run and /tmp"; exit 1; }
trap 'rm -rf "$dir"' EXIT
trap 'exit 1' HUP PIPE TERM
echo "@TOKEN@ $dir"
commands=0
while IFS= read -r line; do
    eval "set -- $line"
    if [ "$#" = 1 ]; then
        echo "@TOKEN@ $1 0 0 0"
        continue
    fi
    if [ "$#" = 2 ]; then
        trap - EXIT HUP PIPE TERM
        rm -rf "$dir"
        exec /bin/sh -c "$2"
    fi
    stdin=/dev/null
    if [ "$3" != 0 ]; then
        stdin=$dir/in
        if ! head -c "$3" >"$stdin" || [ "$(wc -c <"$stdin")" != "$3" ]; then
            echo "@TOKEN@ $1 error cannot store $3 bytes of standard input in $dir; nothing ran"
            exit 1
        fi
    fi
    if [ "${#4}" -gt 100000 ]; then
        printf '%s\n' "$4" >"$dir/script"
        set -- "$1" "$2" "$3" ". '$dir/script'"
    fi
    files=$dir/$1
    timeout -s KILL "$2" /bin/sh -c "echo \$PPID >'$dir/pid'; $4" \
        <"$stdin" >"$files.out" 2>"$files.err"
    status=$?
    out=0
    err=0
    [ -s "$files.out" ] && out=$(wc -c <"$files.out")
    [ -s "$files.err" ] && err=$(wc -c <"$files.err")
    echo "@TOKEN@ $1 $status $out $err"
    [ "$out" = 0 ] || head -c "$out" "$files.out"
    [ "$err" = 0 ] || head -c "$err" "$files.err"
    true >"$files.out" >"$files.err" >"$dir/pid"
    commands=$((commands + 1))
    if [ "$3" != 0 ] || [ -e "$dir/script" ] || [ $((commands % 32)) = 0 ]; then
        rm -f "$dir"/*
    fi
done
"#;

#[cfg(test)]
mod tests {
    use std::process::{Child, ChildStdin, ChildStdout, Stdio};

    use super::*;

    /// A local shell over pipes, without deadlines.
    struct Pipes(Child, ChildStdin, ChildStdout);

    impl Read for Pipes {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            self.2.read(buffer)
        }
    }

    impl Write for Pipes {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.1.write(bytes)
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    impl Stream for Pipes {
        fn set_deadline(&mut self, _: Instant) {}
    }

    impl Drop for Pipes {
        fn drop(&mut self) {
            self.0.kill().unwrap();
            self.0.wait().unwrap();
        }
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(20)
    }

    fn start(before: &str, orphan: Option<&str>) -> Result<Shell<Pipes>, ShellError> {
        let line = format!("{before} {}", Launch::Plain.command("t0ken"));
        let mut child = std::process::Command::new("/bin/sh")
            .args(["-c", &line])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let pipes = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        Shell::start(Pipes(child, pipes.0, pipes.1), "t0ken", &Launch::Plain, orphan, soon())
    }

    #[test]
    fn status_and_output_are_exact() {
        let mut shell = start("", None).unwrap();
        let bytes: Vec<u8> = (0..=255).cycle().take(100_000).collect();
        let script = "cat; echo 'it'\\''s\ntwo lines' >&2; exit 7";
        let output = shell.run(&Command::new(script).stdin(bytes.clone()), soon()).unwrap();
        assert_eq!(output.status, 7);
        assert_eq!(output.stdout, bytes);
        assert_eq!(output.stderr, b"it's\ntwo lines\n");
        assert_eq!(shell.run(&Command::new("echo next"), soon()).unwrap().text(), "next");
        shell.ping(soon()).unwrap();
    }

    #[test]
    fn script_may_exceed_the_argument_limit() {
        let mut shell = start("", None).unwrap();
        let script = format!("cat <<'END'\n{}END\nexit 3", "it's long\n".repeat(40_000));
        let output = shell.run(&Command::new(script), soon()).unwrap();
        assert_eq!((output.status, output.stdout.len()), (3, 400_000));
    }

    #[test]
    fn signal_gives_status_128_plus_n() {
        let mut shell = start("", None).unwrap();
        for (script, status) in
            [("kill -TERM $$", 143), ("kill -9 $$", 137), ("kill -SEGV $$", 139)]
        {
            assert_eq!(shell.run(&Command::new(script), soon()).unwrap().status, status);
        }
    }

    #[test]
    fn login_output_is_skipped_or_reported() {
        assert!(start("echo welcome;", None).is_ok());
        assert_eq!(
            start("echo sudo: a password is required; exit;", None).err(),
            Some(ShellError::Lost("sudo: a password is required".to_owned()))
        );
    }

    #[test]
    fn daemon_output_does_not_leak_into_later_commands() {
        let mut shell = start("", None).unwrap();
        let script = "(for i in 1 2 3 4 5; do echo noise; sleep 0.02; done) & exit 0";
        shell.run(&Command::new(script), soon()).unwrap();
        for _ in 0..20 {
            assert_eq!(shell.run(&Command::new("echo mine"), soon()).unwrap().stdout, b"mine\n");
        }
    }

    #[test]
    fn new_shell_kills_the_orphaned_command() {
        let mut first = start("", None).unwrap();
        let dir = first.dir().to_owned();
        let line = "1 60 0 'exec sleep 1234.5'\n";
        first.stream.write_all(line.as_bytes()).unwrap();
        let pid_file = format!("{dir}/pid");
        while std::fs::read_to_string(&pid_file).unwrap_or_default().is_empty() {
            std::thread::sleep(Duration::from_millis(2));
        }
        let group = std::fs::read_to_string(&pid_file).unwrap().trim().to_owned();
        start("", Some(&dir)).unwrap();
        let end = soon();
        while std::path::Path::new(&format!("/proc/{group}")).exists() {
            assert!(Instant::now() < end, "group {group} lives");
            std::thread::sleep(Duration::from_millis(2));
        }
        assert!(first.line().unwrap().starts_with("t0ken 1 137 "));
    }

    #[test]
    fn exec_hands_the_stream_to_a_program() {
        let mut shell = start("", None).unwrap();
        shell.run(&Command::new("true"), soon()).unwrap();
        let dir = shell.dir().to_owned();
        let program = "while read -r line; do echo \"got $line\"; done; exit";
        let mut lines = shell.exec(program, soon()).unwrap();
        for word in ["one", "it's two"] {
            assert_eq!(lines.ask(word, soon()).unwrap(), format!("got {word}"));
        }
        assert!(!std::path::Path::new(&dir).exists());
        let mut lines = start("", None).unwrap().exec("exit 3", soon()).unwrap();
        assert!(matches!(lines.ask("hello", soon()), Err(ShellError::Lost(_))));
    }

    #[test]
    fn oversized_output_is_refused() {
        let mut shell = start("", None).unwrap();
        let script = format!("truncate -s {} /dev/stdout", OUTPUT_BYTES_MAX + 1);
        let error = shell.run(&Command::new(script), soon()).unwrap_err();
        assert_eq!(error, ShellError::TooLarge(OUTPUT_BYTES_MAX + 1));
    }
}
