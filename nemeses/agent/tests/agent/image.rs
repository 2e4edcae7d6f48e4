//! Unpacking and entering images. Whatever a hostile layer aims at lies in a temporary directory.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use deposed_agent::image::{Container, ContainerService, Mount, UnpackLayer};
use deposed_agent::protocol::Rejection;
use tar::{EntryType, Header};
use tempfile::TempDir;

use crate::connection::Connection;

/// A layer's entry: its type, its path, and its contents or the target of its link.
type Entry<'a> = (EntryType, &'a str, &'a str);

const FILE: EntryType = EntryType::Regular;
const DIRECTORY: EntryType = EntryType::Directory;
const SYMLINK: EntryType = EntryType::Symlink;
const HARD_LINK: EntryType = EntryType::Link;

/// An image in `image`, beside a directory `outside` that holds the file `victim`.
struct Image(TempDir);

impl Image {
    fn new() -> Self {
        let image = Self(tempfile::tempdir().unwrap());
        fs::create_dir(image.path("outside")).unwrap();
        fs::write(image.path("outside/victim"), "intact").unwrap();
        image
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.0.path().join(relative)
    }

    fn agent(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_deposed-agent"));
        command.arg("image").arg(self.path("image")).args(args);
        command
    }

    fn unpack(&self, entries: &[Entry<'_>]) -> Result<bool, Rejection> {
        let mut layer = tar::Builder::new(Vec::new());
        for &(kind, path, text) in entries {
            // The library's setters refuse the paths that are of interest here.
            let mut header = Header::new_gnu();
            let (contents, link) = if kind == FILE { (text, "") } else { ("", text) };
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
            header.set_entry_type(kind);
            header.set_size(contents.len() as u64);
            header.set_mode(0o4755);
            header.set_uid(70);
            header.set_cksum();
            layer.append(&header, contents.as_bytes()).unwrap();
        }
        let file = self.path("layer");
        fs::write(&file, layer.into_inner().unwrap()).unwrap();
        fs::create_dir_all(self.path("image")).unwrap();
        let sha256 = succeeds(Command::new("sha256sum").arg(&file).output().unwrap())[..64].into();
        let mut serve = Command::new(env!("CARGO_BIN_EXE_deposed-agent"));
        serve.arg("--home").args([self.path("run"), self.path("lib")]).arg("serve");
        let mut agent = Connection::to(&mut serve);
        let unpacked = agent.try_ask(&UnpackLayer { dir: self.path("image"), file, sha256 });
        // The agent itself is not confined to the image.
        agent.sh(&format!("test -e {}", self.path("outside").display()));
        agent.kill();
        unpacked
    }

    /// Lists the files below a directory, each with its type.
    fn list(&self, relative: &str) -> Vec<String> {
        let find = ["-mindepth", "1", "-printf", "%P:%y\n"];
        let output = Command::new("find").arg(self.path(relative)).args(find).output().unwrap();
        let mut lines = Vec::from_iter(succeeds(output).lines().map(str::to_owned));
        lines.sort();
        lines
    }

    #[track_caller]
    fn assert_contained(&self, case: &str) {
        assert_eq!(self.list("outside"), ["victim:f"], "{case}");
        let victim = self.path("outside/victim");
        assert_eq!(fs::read_to_string(&victim).unwrap(), "intact", "{case}");
        for path in [victim, self.path("outside"), self.path("image")] {
            let found = path.metadata().unwrap();
            assert!(found.is_dir() || found.nlink() == 1, "{case}");
            assert_eq!((found.uid(), found.mode() & 0o4000), (0, 0), "{case}");
        }
    }

    /// Copies this machine's shell into the image, and describes a service `db`.
    fn configure(&self, container: Container) {
        let copy =
            "mkdir -p \"$0\" && cp -L --parents /bin/sh $(ldd /bin/sh | grep -o '/[^ ]*') \"$0\"";
        let root = self.path("image/root");
        succeeds(Command::new("sh").args(["-c", copy]).arg(root).output().unwrap());
        fs::create_dir(self.path("data")).unwrap();
        fs::write(self.path("data/file"), "stored\n").unwrap();
        let service = ContainerService {
            marker: "db".into(),
            variables: vec!["LANG".into()],
            mounts: vec![Mount { source: self.path("data"), target: "/var/lib/db".into() }],
            ..ContainerService::default()
        };
        let json = serde_json::json!(Container { services: vec![service], ..container });
        fs::write(self.path("image/container.json"), json.to_string()).unwrap();
    }
}

#[track_caller]
fn succeeds(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn whiteouts_remove_only_what_lower_layers_have() {
    let image = Image::new();
    image
        .unpack(&[
            (FILE, "a/gone", ""),
            (FILE, "a/kept", "old"),
            (FILE, "opaque/old", ""),
            (FILE, "opaque/sub/old", ""),
            (FILE, "replaced/old", ""),
            (SYMLINK, "link", "/a"),
        ])
        .unwrap();
    image
        .unpack(&[
            (DIRECTORY, "./", ""),
            (FILE, "./link/.wh.gone", ""),
            (HARD_LINK, "a/same", "/a/kept"),
            (FILE, "opaque/sub/new", ""),
            (FILE, "opaque/.wh..wh..opq", ""),
            (FILE, "replaced", "file"),
            (FILE, ".wh.replaced", ""),
            (FILE, ".wh.never-there", ""),
        ])
        .unwrap();
    let expected = "a/kept:f a/same:f a:d link:l opaque/sub/new:f opaque/sub:d opaque:d replaced:f";
    assert_eq!(image.list("image/root").join(" "), expected);
    let kept = image.path("image/root/a/kept").metadata().unwrap();
    assert_eq!((kept.uid(), kept.mode() & 0o7777, kept.nlink(), kept.len()), (70, 0o4755, 2, 3));
}

#[test]
fn no_entry_of_a_layer_reaches_outside() {
    let image = Image::new();
    let outside = image.path("outside").display().to_string();
    let victim = format!("{outside}/victim");
    let absolute = (SYMLINK, "out", &*outside);
    let relative = (SYMLINK, "out", "../../outside");
    let mut cases: Vec<(bool, Vec<Entry<'_>>)> = vec![
        (false, vec![(FILE, "../../outside/victim", "x")]),
        (false, vec![(FILE, "../../outside/.wh.victim", "")]),
        (false, vec![(DIRECTORY, "..", "")]),
        (false, vec![(FILE, ".wh...", "")]),
        (false, vec![(SYMLINK, ".", &outside)]),
        (false, vec![(HARD_LINK, "hard", &victim)]),
        (false, vec![(HARD_LINK, "hard", "../../outside/victim")]),
        (false, vec![(SYMLINK, "loop", "loop"), (FILE, "loop/x", "")]),
        (true, vec![(FILE, &victim, "x")]),
        (true, vec![(SYMLINK, "s", &victim), (FILE, "s", "x")]),
        (true, vec![(SYMLINK, "s", &victim), (HARD_LINK, "hard", "s"), (FILE, "hard", "x")]),
    ];
    for link in [absolute, relative] {
        cases.extend([
            (true, vec![link, (FILE, "out/victim", "x")]),
            (true, vec![link, (DIRECTORY, "out/new", "")]),
            (true, vec![link, (DIRECTORY, "out", "")]),
            (true, vec![link, (FILE, "out/.wh.victim", "")]),
            (true, vec![link, (FILE, "out/.wh..wh..opq", "")]),
            (true, vec![link, (FILE, ".wh.out", "")]),
            (false, vec![link, (HARD_LINK, "hard", "out/victim")]),
        ]);
    }
    for (is_accepted, entries) in cases {
        // Once in a single layer, and once with a layer for each entry.
        for size in [entries.len(), 1] {
            let accepted = entries.chunks(size).all(|layer| image.unpack(layer) == Ok(true));
            image.assert_contained(&format!("{entries:?}"));
            assert_eq!(accepted, is_accepted, "{entries:?}");
            fs::remove_dir_all(image.path("image")).unwrap();
        }
    }
}

#[test]
fn devices_and_fifos_are_left_out() {
    let image = Image::new();
    let kinds = [(EntryType::Block, "disk"), (EntryType::Char, "mem"), (EntryType::Fifo, "pipe")];
    image.unpack(&kinds.map(|(kind, name)| (kind, name, ""))).unwrap();
    image.unpack(&[(FILE, "disk", "x")]).unwrap();
    assert_eq!(image.list("image/root"), ["disk:f"]);
}

#[test]
fn the_configuration_of_the_image_applies() {
    let image = Image::new();
    image.unpack(&[(FILE, "etc/passwd", "db:x:70:71::/home/db:\n")]).unwrap();
    let report = "read stored </var/lib/db/file; while read name id _; do case $name in [UG]id:) \
                  ids=$ids$id,;; esac; done </proc/self/status; echo $0 $ids $PWD $HOME $A $B $LANG \
                  $TERM $stored";
    image.configure(Container {
        entrypoint: ["sh", "-c", report].map(Into::into).into(),
        command: vec!["default".into()],
        env: ["A=image", "B=image", "LANG=image", "TERM=image"].map(Into::into).into(),
        user: "db".into(),
        workdir: "/work".into(),
        ..Container::default()
    });
    let run = |service: &str, args: &[&str]| {
        let caller = [("DEPOSED_SERVICE", service), ("B", "own"), ("LANG", "own"), ("TERM", "own")];
        image.agent(args).envs(caller).output().unwrap()
    };
    let expected = "default 70,71, /work /home/db image own own image stored\n";
    assert_eq!(succeeds(run("db", &["entrypoint"])), expected);
    assert!(succeeds(run("db", &["entrypoint", "given"])).starts_with("given 70,71,"));
    let as_root = succeeds(run("", &["run", "--user", "root", "sh", "-c", report]));
    assert_eq!(as_root, "sh 0,0, /work / image own image image stored\n");
    assert_eq!(succeeds(run("db", &["owner"])), "70:71\n");
    // This machine has `ls`, but the image does not.
    assert_eq!(run("", &["run", "ls"]).status.code(), Some(127));
}

#[test]
fn links_cannot_move_a_mount_out_of_the_image_and_no_mount_is_left() {
    let image = Image::new();
    let outside = image.path("outside").display().to_string();
    image
        .unpack(&[
            (SYMLINK, "var", &outside),
            (SYMLINK, "dev", "../../outside/dev"),
            (SYMLINK, "etc/hosts", &format!("{outside}/victim")),
        ])
        .unwrap();
    image.configure(Container::default());
    let script = "read text </var/lib/db/file; echo $text";
    assert_eq!(succeeds(image.agent(&["run", "sh", "-c", script]).output().unwrap()), "stored\n");
    image.assert_contained("mount points");
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(image.0.path().to_str().unwrap()), "{mounts}");
    let point = image.path("image/root").join(Path::new(&outside[1..])).join("lib/db");
    assert_eq!(fs::read_dir(point).unwrap().count(), 0);
}
