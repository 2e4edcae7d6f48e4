//! The files of an export, from which the known keys, secrets and local paths are removed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::PathBuf;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use regex::bytes::{Captures, Regex};

use crate::credentials::{is_credential_name, key_lines};
use crate::redact::{REDACTED, Redactor};

/// A filter that removes secrets and local paths.
pub(super) struct Scrubber {
    redactor: Redactor,
    /// A pattern for each path, the longest first, and its replacement.
    paths: Vec<(Regex, String)>,
}

impl Scrubber {
    /// Creates a filter for absolute paths, each with the text that replaces it. One as short as
    /// `/root` says nothing about this machine and may well occur on the nodes, so it stays.
    pub(super) fn new(redactor: Redactor, mut paths: Vec<(PathBuf, String)>) -> Self {
        paths.retain(|(path, _)| path.is_absolute() && path.components().count() > 2);
        paths.sort_by_key(|(path, _)| Reverse(path.as_os_str().len()));
        let paths = paths.into_iter().map(|(path, replacement)| {
            let path = regex::escape(path.to_string_lossy().trim_end_matches('/'));
            let whole = Regex::new(&format!(r"{path}((?-u:[^\w-])|$)"));
            (whole.expect("the path was escaped"), replacement)
        });
        Self { redactor, paths: paths.collect() }
    }

    fn bytes(&self, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for (path, replacement) in &self.paths {
            let replace = |found: &Captures<'_>| [replacement.as_bytes(), &found[1]].concat();
            bytes = path.replace_all(&bytes, replace).into_owned();
        }
        self.redactor.bytes(&bytes).into_owned()
    }

    pub(super) fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.bytes(text.as_bytes())).into_owned()
    }
}

/// The files of an archive by their paths in it. The only way in leads through a [`Scrubber`].
pub(super) struct Archive {
    pub(super) scrubber: Scrubber,
    files: BTreeMap<String, File>,
    /// The files that had something private which could not be removed.
    pub(super) left_out: Vec<String>,
    /// Whether the user has asked for evidence that is binary. It may hold a secret in any form, as a core
    /// dump holds the primes of a key, so no search can clear it.
    pub(super) takes_binary_evidence: bool,
    /// The evidence that is left out otherwise.
    pub(super) binary_evidence: Vec<String>,
}

struct File {
    contents: Vec<u8>,
    is_executable: bool,
}

impl Archive {
    pub(super) const fn new(scrubber: Scrubber) -> Self {
        Self {
            scrubber,
            files: BTreeMap::new(),
            left_out: Vec::new(),
            takes_binary_evidence: false,
            binary_evidence: Vec::new(),
        }
    }

    /// Adds text, in any encoding. Returns its length in bytes after scrubbing.
    pub(super) fn add_text(&mut self, path: &str, text: impl AsRef<[u8]>) -> usize {
        let contents = self.scrubber.bytes(text.as_ref());
        let length = contents.len();
        self.files.insert(path.into(), File { contents, is_executable: false });
        length
    }

    /// Adds a file of any kind. Only text survives an edit, so other files with private contents are
    /// left out. Returns whether it had any.
    pub(super) fn add_file(&mut self, path: &str, contents: Vec<u8>, is_executable: bool) -> bool {
        let mut unpacked = Vec::new();
        let is_packed = GzDecoder::new(&contents[..]).read_to_end(&mut unpacked).is_ok();
        let plain = if is_packed { &unpacked } else { &contents };
        let scrubbed = self.scrubber.bytes(plain);
        let is_private = scrubbed != *plain || holds_key(&scrubbed);
        if is_private && (is_packed || contents.contains(&0) || holds_key(&scrubbed)) {
            self.left_out.push(path.into());
        } else {
            let contents = if is_private { scrubbed } else { contents };
            self.files.insert(path.into(), File { contents, is_executable });
        }
        is_private
    }

    /// Adds a file from a node, unless it is binary and was not asked for.
    pub(super) fn add_evidence(&mut self, path: &str, contents: Vec<u8>) {
        if self.takes_binary_evidence || !is_binary(&contents) {
            self.add_file(path, contents, false);
        } else {
            self.binary_evidence.push(path.into());
        }
    }

    /// Does the same for each line of a log, so that the others keep their numbers. Returns its new length in bytes.
    pub(super) fn add_log(&mut self, path: &str, log: &[u8]) -> usize {
        if self.takes_binary_evidence || !is_binary(log) {
            return self.add_text(path, log);
        }
        self.binary_evidence.push(format!("the binary lines of {path}"));
        let lines = log.split(|&byte| byte == b'\n');
        let lines = lines.map(|line| if is_binary(line) { REDACTED.as_bytes() } else { line });
        self.add_text(path, Vec::from_iter(lines).join(&b'\n'))
    }

    /// Returns whether the file at `path` has had a secret replaced.
    pub(super) fn is_redacted(&self, path: &str) -> bool {
        self.files
            .get(path)
            .is_some_and(|file| String::from_utf8_lossy(&file.contents).contains(REDACTED))
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &String> {
        self.files.keys()
    }

    /// Iterates over the path and the contents of each file.
    pub(super) fn contents(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.files.iter().map(|(path, file)| (&**path, &*file.contents))
    }

    /// Writes a `.tar.gz` with all files below the directory `root`. They have no owner, and the
    /// modification time `mtime`, in seconds since 1970.
    pub(super) fn write(&self, root: &str, mtime: u64, output: impl Write) -> io::Result<()> {
        let mut tar = tar::Builder::new(GzEncoder::new(output, Compression::default()));
        for (path, File { contents, is_executable }) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(contents.len() as u64);
            header.set_mode(if *is_executable { 0o755 } else { 0o644 });
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(mtime);
            tar.append_data(&mut header, format!("{root}/{path}"), &contents[..])?;
        }
        tar.into_inner()?.finish()?.flush()
    }
}

/// Whether there are control characters other than white space, the escapes of colors, and the zeros that a
/// power loss can leave in a log.
fn is_binary(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| byte.is_ascii_control() && !b"\t\n\r\x1b\0".contains(byte))
}

/// Whether a file has a private key, or is a tar archive with a file that is named like one.
fn holds_key(contents: &[u8]) -> bool {
    let mut tar = tar::Archive::new(contents);
    let mut entries = tar.entries().into_iter().flatten().map_while(Result::ok);
    entries.any(|entry| entry.path().is_ok_and(|path| is_credential_name(&path)))
        || !key_lines(&String::from_utf8_lossy(contents)).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive() -> Archive {
        let paths = [("/home/ann", "~"), ("/home/ann/store/", "system"), ("/root", "~")];
        let paths = paths.map(|(path, replacement)| (path.into(), replacement.into()));
        Archive::new(Scrubber::new(Redactor::new(&["hunter2".into()]), paths.into()))
    }

    #[test]
    fn whole_paths_are_replaced_and_the_longest_wins() {
        let text = "/home/ann/store/c.py /home/anna /root/x hunter2 '/home/ann' /home/ann";
        assert_eq!(
            archive().scrubber.text(text),
            "system/c.py /home/anna /root/x [redacted] '~' ~"
        );
    }

    #[test]
    fn binary_evidence_is_left_out_and_named() {
        let mut archive = archive();
        archive.add_evidence("core", b"\x7fELF\x02".into());
        archive.add_evidence("stacks", b"main\n\tmain.go:1".into());
        archive.add_log("log", b"\x1b[1mup\0\0\n0\x82\x04\xa4\ncaf\xe9\n");
        assert_eq!(archive.binary_evidence, ["core", "the binary lines of log"]);
        assert_eq!(Vec::from_iter(archive.paths()), ["log", "stacks"]);
        assert_eq!(archive.files["log"].contents, b"\x1b[1mup\0\0\n[redacted]\ncaf\xe9\n");
    }

    #[test]
    fn a_private_file_that_cannot_be_edited_is_left_out() {
        let packed = |text: &str| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
            encoder.write_all(text.repeat(50).as_bytes()).unwrap();
            encoder.finish().unwrap()
        };
        let mut archive = archive();
        archive.add_file("program", b"\0/home/ann/src".into(), true);
        archive.add_file("private.gz", packed("hunter2 "), false);
        archive.add_file("public.gz", packed("nothing "), false);
        archive.add_file("script", b"login hunter2".into(), true);
        let key =
            "-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMGByqGSM49AgEG\n-----END PRIVATE KEY-----";
        archive.add_file("key.gz", packed(key), false);
        let mut data = self::archive();
        let mut tar = Vec::new();
        data.add_text("tls.p12", "in no known encoding");
        data.write("data", 0, &mut tar).unwrap();
        archive.add_file("data.tar.gz", tar, false);
        assert_eq!(archive.left_out, ["program", "private.gz", "key.gz", "data.tar.gz"]);
        assert_eq!(Vec::from_iter(archive.paths()), ["public.gz", "script"]);
        assert_eq!(archive.files["script"].contents, b"login [redacted]");
    }
}
