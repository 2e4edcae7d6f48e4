//! Builds the agent as a static executable, to be embedded in this crate.
//!
//! The nested build has its own target directory, to avoid cargo's lock. It needs no network, because
//! this crate depends on everything that the agent needs. The exception is `cargo install` without
//! `--locked`, which may have downloaded other versions than those of the lock file.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    let here = PathBuf::from(variable("CARGO_MANIFEST_DIR"));
    let workspace = here.parent().expect("nemeses/ is in the workspace");
    for watched in ["nemeses/agent/src", "nemeses/agent/Cargo.toml", "Cargo.lock", "Cargo.toml"] {
        println!("cargo:rerun-if-changed={}", workspace.join(watched).display());
    }
    let out = PathBuf::from(variable("OUT_DIR"));
    let target = variable("TARGET");
    // OUT_DIR is `target/<profile>/build/<package>/out`. The agent has a profile of its own, so
    // release builds, tests and clippy can share one directory and compile it once.
    let dir = out.ancestors().nth(4).unwrap_or(&out).join("agent-target");
    let built = Command::new(variable("CARGO"))
        .args(["build", "--locked", "--quiet", "--profile", "agent"])
        .args(["--package", "deposed-agent", "--bin", "deposed-agent", "--target", &target])
        .arg("--target-dir")
        .arg(&dir)
        .current_dir(workspace)
        // With an explicit --target, these flags do not apply to build scripts and macros.
        .env("CARGO_ENCODED_RUSTFLAGS", "-Ctarget-feature=+crt-static")
        // The agent must be compiled even when the outer command is clippy.
        .env_remove("RUSTC_WRAPPER")
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .env_remove("CARGO_BUILD_TARGET")
        .status()
        .expect("cargo runs");
    assert!(built.success(), "the agent for nodes was not built: see above");
    let program = dir.join(&target).join("agent").join("deposed-agent");
    std::fs::copy(&program, out.join("deposed-agent")).expect("the agent was built");
    println!("cargo:rustc-env=AGENT_HASH={:016x}", hash(&program));
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_else(|_| panic!("cargo sets {name}"))
}

/// Returns the FNV-1a hash of a file, which identifies the build.
fn hash(path: &Path) -> u64 {
    let bytes = std::fs::read(path).expect("the agent was built");
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
