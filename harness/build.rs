//! Sets `DEPOSED_VERSION` to the package's version and the commit that is being built.
//!
//! The commit is `$DEPOSED_COMMIT`, or the one that `git archive` wrote into `commit.txt`, or that
//! of the checkout. Debug builds do not look at the checkout, because every commit would then
//! recompile this crate and its tests.

use std::env;
use std::path::Path;
use std::process::Command;

/// Everything that is compiled, relative to this package.
const SOURCES: [&str; 6] =
    [".", "../checkers", "../nemeses", "../workloads", "../Cargo.toml", "../Cargo.lock"];

fn main() {
    println!("cargo:rerun-if-env-changed=DEPOSED_COMMIT");
    println!("cargo:rerun-if-changed=commit.txt");
    let given = env::var("DEPOSED_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(archived_commit).unwrap_or_else(|| {
        if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
            "debug build".into()
        } else {
            checked_out_commit().unwrap_or_else(|| "unknown commit".into())
        }
    });
    println!("cargo:rustc-env=DEPOSED_VERSION={} ({commit})", env!("CARGO_PKG_VERSION"));
}

fn archived_commit() -> Option<String> {
    let text = std::fs::read_to_string("commit.txt").ok()?;
    text.get(..12).filter(|hash| hash.bytes().all(|b| b.is_ascii_hexdigit())).map(Into::into)
}

/// Returns the abbreviated hash of `HEAD`, with `-dirty` if tracked sources differ from it.
fn checked_out_commit() -> Option<String> {
    // Sources that were unpacked inside another repository must not get its commit.
    if !Path::new("../.git").exists() {
        return None;
    }
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    // A commit leaves `HEAD` itself unchanged, but appends to its log.
    let head = ["HEAD", "logs/HEAD"].map(|name| git(&["rev-parse", "--git-path", name]));
    for path in head.iter().flatten().map(String::as_str).chain(SOURCES) {
        // Cargo considers a missing file changed in every build.
        if Path::new(path).exists() {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    let status = ["--no-optional-locks", "status", "--porcelain", "--untracked-files=no", "--"];
    let changes = git(&[&status[..], &SOURCES[..]].concat())?;
    Some(if changes.is_empty() { commit } else { format!("{commit}-dirty") })
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
