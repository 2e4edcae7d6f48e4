//! Measures `deposed suite dashboard` on 10,000 runs: 100 nights of 100 cells, all copied from one
//! real run with violations. The copies have no histories. Needs root for that one run.

#![expect(clippy::print_stdout, reason = "the measurement is the output")]

use std::fs;
use std::process::{Command, Stdio};
use std::time::Instant;

use chrono::{TimeDelta, Utc};
use nix::sys::resource::{UsageWho, getrusage};
use serde_json::{Value, json};

fn main() -> anyhow::Result<()> {
    let results = tempfile::tempdir()?;
    let deposed = |args: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_deposed"));
        command.args(args.split(' ')).env("DEPOSED_RESULTS", results.path()).stdout(Stdio::null());
        anyhow::ensure!(command.status()?.success(), "deposed {args} failed");
        Ok(())
    };
    deposed("suite run smoke --only canary")?;
    let original = results.path().join("suites/smoke-only-canary/latest");
    let mut manifest: Value = serde_json::from_slice(&fs::read(original.join("suite.json"))?)?;
    let cell = |number: u32| {
        let mut cell = manifest["cells"][0].clone();
        (cell["number"], cell["name"], cell["expect"]) =
            (json!(number), json!(format!("c{number}")), json!({}));
        cell
    };
    manifest["cells"] = (1..=100).map(cell).collect();
    for night in 1..=100 {
        let dir = results.path().join(format!("suites/smoke-only-canary/{night}"));
        for number in 1..=100 {
            let cell = dir.join(format!("cells/{number:03}-c{number}"));
            fs::create_dir_all(cell.join("1"))?;
            for file in ["1.json", "1/results.json", "1/report.html"] {
                fs::hard_link(original.join("cells/001-canary").join(file), cell.join(file))?;
            }
        }
        manifest["started"] = json!(Utc::now() + TimeDelta::days(night));
        fs::write(dir.join("suite.json"), manifest.to_string())?;
    }

    let start = Instant::now();
    let before = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    deposed("suite dashboard")?;
    let elapsed = start.elapsed();
    let after = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let page = fs::read_to_string(results.path().join("dashboard.html"))?;
    anyhow::ensure!(page.contains("10000 of 10000 runs"), "not all runs were read");
    let cpu = after.user_time() + after.system_time() - before.user_time() - before.system_time();
    println!(
        "10,000 runs: {elapsed:.1?} ({cpu} of CPU), at most {} MiB, a page of {} KiB",
        after.max_rss() >> 10,
        page.len() >> 10
    );
    Ok(())
}
