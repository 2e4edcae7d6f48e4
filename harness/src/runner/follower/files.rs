//! Reads the new lines of a node's log files, and follows each file through rotation and truncation.
//!
//! No file is held open on the node, because disk faults must be able to unmount it. A file is
//! recognized by its contents instead: every read begins with the last bytes of the previous one.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::mem::take;

use deposed_agent::watch::{FileQuery, FileRead, FileReport, Stamp};
use deposed_core::Service;

/// The number of bytes that are read again to recognize a file.
const OVERLAP_BYTES: usize = 256;
/// The length at which a line without an end is passed on.
const LINE_BYTES_MAX: usize = 1 << 20;
/// The number of lines of a file that are remembered, in case it is cut back.
const REMEMBERED_LINES: usize = 1 << 20;
/// The number of files that are examined in the search for a rotated one.
const CANDIDATES_MAX: usize = 8;
const COMPRESSED: [&str; 6] = [".gz", ".zst", ".xz", ".bz2", ".lz4", ".zip"];

/// Something that a round found out about the log with a name.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// New lines.
    Lines(Vec<u8>),
    /// The file was truncated or deleted while in use, and there is no copy.
    Truncated,
}

/// The position up to which one file has been read.
#[derive(Default)]
struct Cursor {
    /// The name of the copy, which all rotations of a log share.
    name: String,
    path: String,
    inode: Option<u64>,
    offset: u64,
    /// The bytes before `offset`.
    overlap: Vec<u8>,
    /// The length of the file before setup. That part is not this run's.
    preexisting: u64,
    /// The bytes between `offset` and the end of the file in the last round.
    backlog: u64,
    /// The file's stamp when it was last read to its end.
    settled: Option<Stamp>,
    /// The beginning of a line whose end has not been read.
    partial: Vec<u8>,
    /// The hashes of the lines that were passed on.
    lines: Vec<u64>,
    /// While a file that was cut back is read again, the number of its lines that have recurred.
    recurred: Option<usize>,
    state: State,
    rotated: bool,
    /// Whether the last read found new bytes.
    growing: bool,
    unreadable: bool,
}

#[derive(Default)]
enum State {
    #[default]
    Following,
    /// The file at `path` is no longer the one that was read, and its directory is being searched.
    Searching { tried: Vec<u64>, candidate: Option<String> },
    /// There is no file at `path`. It may return, as after a remount.
    Absent,
    /// A rotated file was deleted.
    Gone,
}

/// The log files of one node.
pub(super) struct LogFiles {
    /// The path of each service's output.
    outputs: Vec<String>,
    patterns: Vec<String>,
    cursors: Vec<Cursor>,
    /// The name of the copy for each path at which a log was found.
    names: BTreeMap<String, String>,
    compressed: BTreeSet<String>,
    hasher: RandomState,
    bytes_read: u64,
}

impl LogFiles {
    pub(super) fn new(services: &[Service]) -> Self {
        let mut files = Self {
            outputs: services.iter().map(Service::log_file).collect(),
            // The agent adds the files of a container to its output.
            patterns: services
                .iter()
                .filter(|service| !service.is_container)
                .flat_map(|service| service.logs.clone())
                .collect(),
            cursors: Vec::new(),
            names: BTreeMap::new(),
            compressed: BTreeSet::new(),
            hasher: RandomState::new(),
            bytes_read: 0,
        };
        files.outputs.clone().iter().for_each(|path| files.add(path, 0));
        files
    }

    /// Follows a file, leaving out its first `preexisting` bytes.
    pub(super) fn add(&mut self, path: &str, preexisting: u64) {
        if self.cursors.iter().any(|cursor| cursor.path == path) {
            return;
        }
        if COMPRESSED.iter().any(|end| path.ends_with(end)) {
            self.compressed.insert(path.into());
            return;
        }
        let mut name = split(path).1.to_owned();
        if self.names.values().any(|taken| *taken == name) {
            name = path.trim_start_matches('/').replace('/', "_");
        }
        self.cursors.push(Cursor {
            name: self.names.entry(path.into()).or_insert(name).clone(),
            path: path.into(),
            offset: preexisting.saturating_sub(OVERLAP_BYTES as u64),
            preexisting,
            ..Cursor::default()
        });
    }

    /// The names of all copies.
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.names.values()
    }

    /// The number of bytes that all rounds have read.
    pub(super) const fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// The number of bytes that the last round left unread.
    pub(super) fn backlog(&self) -> u64 {
        self.cursors.iter().map(|cursor| cursor.backlog).sum()
    }

    /// Whether a file was found or lost in the last round, so that another one should follow.
    pub(super) fn is_unsettled(&self) -> bool {
        self.cursors.iter().any(|cursor| match cursor.state {
            State::Following => cursor.inode.is_none() && !cursor.unreadable,
            State::Searching { .. } => true,
            State::Absent | State::Gone => false,
        })
    }

    /// One message for each file that cannot be searched.
    pub(super) fn problems(&self) -> Vec<String> {
        // The compressed backup of a log has been read before it was compressed.
        let is_backup = |path: &str| self.names.keys().any(|log| path.starts_with(stem(log)));
        let compressed = self.compressed.iter().filter(|path| !is_backup(path)).map(|path| {
            format!(
                "{path} is compressed, so it can be neither searched for crashes nor redacted; \
                 turn compression off, or narrow `logs` in system.toml"
            )
        });
        let unreadable = self.cursors.iter().filter_map(|cursor| match cursor.state {
            State::Absent if self.outputs.contains(&cursor.path) => {
                Some(format!("{} does not exist", cursor.path))
            }
            _ => cursor.unreadable.then(|| format!("{} cannot be read", cursor.path)),
        });
        compressed.chain(unreadable).collect()
    }

    /// Passes on the last line of each file that is at rest, although the line has no end.
    pub(super) fn flush(&mut self) -> Vec<(String, Change)> {
        let resting = self.cursors.iter_mut().filter(|c| !c.growing && !c.partial.is_empty());
        resting.map(|c| (c.name.clone(), Change::Lines(take(&mut c.partial)))).collect()
    }

    /// Whether [`Self::flush`] would hold back a line until another round has been made.
    pub(super) fn is_in_mid_line(&self) -> bool {
        self.cursors.iter().any(|cursor| cursor.growing && !cursor.partial.is_empty())
    }

    /// The questions of one round, with one read for each cursor.
    pub(super) fn query(&self) -> FileQuery {
        let mut query = FileQuery { patterns: self.patterns.clone(), ..FileQuery::default() };
        for cursor in &self.cursors {
            query.paths.push(cursor.path.clone());
            let (path, unless) = match &cursor.state {
                State::Following => (Some(&cursor.path), cursor.settled),
                State::Searching { candidate, .. } => {
                    query.directories.push(format!("{}/", split(&cursor.path).0));
                    (candidate.as_ref(), None)
                }
                State::Absent | State::Gone => (None, None),
            };
            let offset = cursor.offset - cursor.overlap.len() as u64;
            query.reads.push(path.map(|path| FileRead { path: path.clone(), offset, unless }));
        }
        query
    }

    /// Takes in the answer to [`Self::query`], and returns the changes by name of the copy.
    pub(super) fn update(&mut self, report: &FileReport) -> Vec<(String, Change)> {
        let FileReport { matches, stamps, chunks } = report;
        let mut changes = Vec::new();
        for (index, chunk) in chunks.iter().enumerate().take(self.cursors.len()) {
            let following = self.cursors.iter().filter(|c| matches!(c.state, State::Following));
            let followed: Vec<u64> = following.filter_map(|cursor| cursor.inode).collect();
            let cursor = &mut self.cursors[index];
            let chunk = chunk.as_ref().map(|bytes| &*bytes.0);
            let before = cursor.offset;
            let found = cursor.update(chunk, stamps, &followed, &self.hasher);
            self.bytes_read += cursor.offset.saturating_sub(before);
            changes.extend(found.into_iter().map(|change| (cursor.name.clone(), change)));
        }
        self.cursors.retain(|cursor| !matches!(cursor.state, State::Gone));
        // A file that seems new may be one that is being searched for.
        if !self.cursors.iter().any(|cursor| matches!(cursor.state, State::Searching { .. })) {
            for path in self.outputs.clone().iter().chain(matches) {
                self.add(path, 0);
            }
        }
        changes
    }
}

impl Cursor {
    /// Advances by one round. `followed` has the inodes that cursors are following.
    fn update(
        &mut self,
        chunk: Option<&[u8]>,
        entries: &BTreeMap<String, Stamp>,
        followed: &[u64],
        hasher: &RandomState,
    ) -> Vec<Change> {
        let here = entries.get(&self.path);
        let continues = chunk.and_then(|chunk| chunk.strip_prefix(&*self.overlap));
        (self.unreadable, self.backlog) = (false, 0);
        match take(&mut self.state) {
            State::Following => {
                let same = here.filter(|entry| self.inode.is_none_or(|known| known == entry.inode));
                match (same, continues) {
                    (Some(entry), Some(new)) => return self.advance(entry, new, hasher),
                    (Some(entry), None) if chunk.is_none() => {
                        self.unreadable = self.settled != Some(*entry);
                        self.growing = false;
                    }
                    (None, _) if self.inode.is_none() => self.state = State::Absent,
                    _ => {
                        let tried = Vec::from_iter(same.map(|entry| entry.inode));
                        self.state = State::Searching { tried, candidate: None };
                    }
                }
            }
            State::Searching { mut tried, candidate } => {
                let found = candidate.and_then(|path| Some((entries.get(&path)?, path)));
                if let (Some((entry, path)), Some(new)) = (found, continues) {
                    self.rotated |= path != self.path;
                    self.path = path;
                    return self.advance(entry, new, hasher);
                }
                let untried = |entry: &Stamp| {
                    tried.len() < CANDIDATES_MAX
                        && !tried.contains(&entry.inode)
                        && !followed.contains(&entry.inode)
                };
                let ranked = entries.iter().filter(|(_, entry)| untried(entry));
                let best = ranked
                    .filter_map(|(path, entry)| Some((self.rank(path, entry)?, path, entry.inode)))
                    .min();
                let Some((_, path, inode)) = best else { return self.give_up(here.is_some()) };
                tried.push(inode);
                self.state = State::Searching { tried, candidate: Some(path.clone()) };
            }
            State::Absent if here.is_some() => self.inode = None,
            state => self.state = state,
        }
        Vec::new()
    }

    /// Ranks a file as the new home of this one: it was renamed, remounted or copied.
    fn rank(&self, path: &str, entry: &Stamp) -> Option<u8> {
        if split(path).0 != split(&self.path).0 || entry.size < self.offset {
            return None;
        }
        let copied = self.offset > 0 && path.starts_with(stem(&self.path));
        let reasons = [Some(entry.inode) == self.inode, path == self.path, copied];
        (0..).zip(reasons).find_map(|(rank, applies)| applies.then_some(rank))
    }

    /// Ends a search that found nothing.
    fn give_up(&mut self, replaced: bool) -> Vec<Change> {
        let in_use = !self.rotated && (self.growing || replaced && !self.lines.is_empty());
        let mut changes = Vec::new();
        if self.rotated || replaced {
            // While a file is read again, an incomplete line is the torn copy of a known one.
            if self.recurred.is_some() {
                self.partial.clear();
            }
            if !self.partial.is_empty() {
                self.partial.push(b'\n');
                changes.push(Change::Lines(take(&mut self.partial)));
            }
            (self.offset, self.preexisting, self.recurred) = (0, 0, Some(0));
            self.overlap.clear();
        }
        (self.inode, self.settled, self.growing) = (None, None, false);
        self.state = match (self.rotated, replaced) {
            (true, _) => State::Gone,
            (false, true) => State::Following,
            (false, false) => State::Absent,
        };
        changes.extend(in_use.then_some(Change::Truncated));
        changes
    }

    /// Takes in the bytes after `offset`, and returns the lines that they complete.
    fn advance(&mut self, entry: &Stamp, new: &[u8], hasher: &RandomState) -> Vec<Change> {
        let old = (self.preexisting.saturating_sub(self.offset) as usize).min(new.len());
        self.partial.extend_from_slice(&new[old..]);
        self.overlap.extend_from_slice(&new[new.len().saturating_sub(OVERLAP_BYTES)..]);
        self.overlap.drain(..self.overlap.len().saturating_sub(OVERLAP_BYTES));
        self.offset += new.len() as u64;
        (self.inode, self.growing) = (Some(entry.inode), new.len() > old);
        self.backlog = entry.size.saturating_sub(self.offset);
        self.settled = (self.backlog == 0).then_some(*entry);

        let mut end = self.partial.iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1);
        if self.partial.len() - end > LINE_BYTES_MAX {
            self.partial.push(b'\n');
            end = self.partial.len();
        }
        let mut complete: Vec<u8> = self.partial.drain(..end).collect();
        // A power loss cuts a file back to what was synced. That part must not be recorded twice.
        let mut repeated = 0;
        for line in complete.split_inclusive(|&byte| byte == b'\n') {
            if let Some(count) = self.recurred.take() {
                if self.lines.get(count) == Some(&hasher.hash_one(line)) {
                    (self.recurred, repeated) = (Some(count + 1), repeated + line.len());
                    continue;
                }
                self.lines.truncate(count);
            }
            if self.lines.len() == REMEMBERED_LINES {
                break;
            }
            self.lines.push(hasher.hash_one(line));
        }
        complete.drain(..repeated);
        Vec::from_iter((!complete.is_empty()).then_some(Change::Lines(complete)))
    }
}

/// Splits a path into its directory and its file name.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or((".", path))
}

/// A path up to the first dot in its file name. The names of rotated files begin with it.
fn stem(path: &str) -> &str {
    let name = split(path).1;
    &path[..path.len() - name.len() + name.find('.').unwrap_or(name.len())]
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use deposed_core::Node;

    use super::*;

    /// Polls after each shell command of `steps`, and returns the copies with `!` for a truncation.
    fn follow(pattern: &str, steps: &[&str]) -> String {
        let dir = tempfile::tempdir().unwrap();
        let sh = |script: &str| {
            Command::new("sh").args(["-c", script]).current_dir(&dir).output().unwrap().stdout
        };
        let log_dir = dir.path().display().to_string();
        let service = Service::new("s", &Node::new("n1", [127, 0, 0, 1].into()), "out", "");
        let logs = vec![format!("{log_dir}/{pattern}")];
        let mut files = LogFiles::new(&[Service { logs, log_dir, ..service }]);
        let mut copies = BTreeMap::<String, String>::new();
        sh(": >out.log");
        for step in steps {
            sh(step);
            loop {
                for (name, change) in files.update(&files.query().answer()) {
                    *copies.entry(name).or_default() += &match change {
                        Change::Lines(bytes) => {
                            String::from_utf8(bytes).unwrap().replace('\n', " ")
                        }
                        Change::Truncated => "! ".into(),
                    };
                }
                if !files.is_unsettled() {
                    break;
                }
            }
        }
        assert_eq!(files.problems(), [""; 0]);
        copies.iter().map(|(name, text)| format!("{name}: {text}")).collect()
    }

    #[test]
    fn rotation_neither_loses_nor_repeats_a_line() {
        for pattern in ["a.log", "a.log*"] {
            for rotate in ["mv a.log a.log.1", "cp a.log a.log.1; : >a.log"] {
                let [second, third] = [2, 4].map(|n| {
                    let shift = "mv a.log.1 a.log.2";
                    format!("echo {n} >>a.log; {shift}; {rotate}; echo {} >>a.log", n + 1)
                });
                let steps = ["echo 1 >a.log", &second, &third, "gzip a.log.2; echo 6 >>a.log"];
                assert_eq!(follow(pattern, &steps), "a.log: 1 2 3 4 5 6 ", "{pattern}: {rotate}");
            }
        }
    }

    #[test]
    fn truncation_without_a_copy_is_reported_and_reading_goes_on() {
        for (step, expected) in [
            ("seq 3 9 >a.log", "1 2 ! 3 4 5 6 7 8 9 "),
            ("rm a.log; echo 3 >a.log", "1 2 ! 3 "),
            ("truncate -s 2 a.log; echo 3 >>a.log", "1 2 ! 3 "),
            ("cp a.log new; echo 3 >>new; mv new a.log", "1 2 3 "),
        ] {
            assert_eq!(follow("a.log", &["seq 2 >a.log", step]), format!("a.log: {expected}"));
        }
    }

    #[test]
    fn a_file_may_be_away_for_a_while_and_a_line_may_arrive_in_parts() {
        let steps = ["mkdir d; printf '1\\npa' >d/a", ":", "mv d e", "mv e d; echo nic >>d/a"];
        assert_eq!(follow("d/*", &steps), "a: 1 panic ");
    }
}
