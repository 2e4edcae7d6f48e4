//! Consecutive executions of one suite: triage, notifications, metrics and retention.

use std::fs::{self, File};
use std::time::Duration;

use deposed::checkers::Verdict;
use deposed::run_dir::RunDir;
use regex::Regex;

use super::{ENDLESS, install, webhook};
use crate::sandbox::{Finished, Sandbox};
use crate::toy;

#[test]
fn a_defect_is_new_then_seen_before_then_known_and_its_evidence_survives_pruning() {
    let sandbox = Sandbox::new();
    let (url, messages) = webhook();
    let received = || messages.try_iter().collect::<Vec<_>>();
    let night = |mistake: &str, flags: &str| {
        // A suspended holder can cause a permitted anomaly, whose evidence would be kept too.
        sandbox.write_suite(&format!(r#"cells = [{{ name = 'a"\<b>', workload = 'lock', workload-option.suspend-one-in = 0, set.mistake = '{mistake}' }}]"#));
        let mut suite = sandbox.deposed(&format!("suite run s.toml {flags}"));
        suite.envs([("DEPOSED_WEBHOOK", &*url), ("NO_PROXY", "127.0.0.1")]);
        Finished::of(suite.output().unwrap())
    };
    let summary = || fs::read_to_string(sandbox.night("summary.md")).unwrap();

    night("none", "").exits(0);
    assert_eq!(received(), [""; 0]);
    night("shared-token", "").exits(1);
    assert!(summary().contains("**new**: duplicate-token"), "{}", summary());
    assert!(
        matches!(&received()[..], [text] if text.contains("new: duplicate-token") && text.contains("&lt;b&gt;"))
    );
    night("shared-token", "").exits(1).prints(&["2 of 2 runs"]);
    assert!(summary().contains("**seen before**: duplicate-token"), "{}", summary());
    assert!(matches!(&received()[..], [text] if text.contains("is still failed")));

    sandbox.write("known.toml", "[[issues]]\nsystem = 'standby'\nanomalies = ['duplicate-token']\nlink = 'BUG-7'\nreason = 'planted'");
    night("shared-token", "--known-issues known.toml --webhook http://127.0.0.1:1")
        .exits(0)
        .prints(&["1 known", "BUG-7", "the webhook failed"]);
    night("shared-token", "--resume").exits(0);
    assert!(matches!(&received()[..], [text] if text.contains("is now known")));
    assert!(summary().contains("BUG-7"));

    install(&[("promtool", "prometheus")]);
    let metrics = File::open(sandbox.results().join("metrics.prom")).unwrap();
    Finished::of(
        sandbox.command("promtool".as_ref(), "check metrics").stdin(metrics).output().unwrap(),
    )
    .exits(0);

    let runs = || RunDir::all(&sandbox.results().join("suites"));
    let mut evidence = runs();
    evidence.retain(|run| run.results().unwrap().verdict == Verdict::Invalid);
    fs::create_dir(sandbox.results().join("notes")).unwrap();
    let foreign = [
        sandbox.write("results/notes/status", "mine"),
        sandbox.write("results/notes/plan.json", "{}"),
    ];
    // The limit also counts the cached builds of the machine, whatever their size.
    sandbox.run("prune --older-than 1d --max-size 1T --yes").exits(0);
    sandbox
        .run("prune --max-size 1K")
        .exits(0)
        .prints(&["evidence of a finding", "nothing was deleted"]);
    let pin = sandbox.write("results/suites/.keep", "");
    sandbox.run("prune --max-size 1K --yes").exits(0);
    assert_eq!(runs().len(), 4);
    fs::remove_file(pin).unwrap();
    let note = evidence[1].path().join("NOTES.md");
    fs::write(&note, "mine").unwrap();
    sandbox.run("prune --older-than 1s --yes").exits(0).prints(&["NOTES.md"]);
    fs::remove_file(note).unwrap();
    sandbox.run("prune --older-than 1s --yes").exits(0);
    assert_eq!(runs(), [evidence[0].clone(), evidence[2].clone()]);
    assert!(foreign.iter().all(|file| file.exists()));
    sandbox.run(&format!("check {}", evidence[0].plan().unwrap().id)).exits(1);

    sandbox.run("suite dashboard").exits(0);
    let page = fs::read_to_string(sandbox.results().join("dashboard.html")).unwrap();
    assert!(page.contains("3 of 3 runs") && page.contains("/report.html"), "{page}");
    for link in page.split("href=\"./").skip(1).filter_map(|rest| rest.split('"').next()) {
        assert!(sandbox.results().join(link).is_file(), "{link}");
    }

    // The mark keeps its scope after pruning, and in a selection, which has no nights of its own.
    sandbox.write_suite(
        "cells = [{ workload = 'lock', set = { mistake = 'shared-token', margin_ms = 300 } }]",
    );
    sandbox
        .run("suite run s.toml --known-issues known.toml --only standby")
        .exits(1)
        .prints(&["it was marked with mistake=shared-token, and now"]);
}

#[test]
fn a_second_crash_behind_a_known_issue_is_new_and_builds_are_told_apart() {
    let sandbox = Sandbox::new();
    let (url, messages) = webhook();
    sandbox.run("new toy").exits(0);
    sandbox.write_suite(
        "cells = [{ name = 'a', system = 'toy/system.toml' }]
        issues = [{ system = 'toy', anomalies = ['crash'], expires = 2999-01-01, link = 'BUG-7', reason = 'harmless' }]",
    );
    let release = |exception: &str| {
        let crash = format!("threading.Thread(target=exec, args=['raise {exception}']).start()");
        let server = include_str!("../../../template/server.py");
        sandbox.write(
            "toy/server.py",
            &server.replace("cache = {}", &format!("cache = {{}}\n{crash}")),
        );
    };
    let night = |flags: &str| {
        let flags = format!("--webhook {url} --results-url https://lab {flags}");
        let mut suite = sandbox.deposed(&format!("suite run s.toml {flags}"));
        Finished::of(suite.env("NO_PROXY", "127.0.0.1").output().unwrap())
    };

    release("KeyError(1)");
    night("--label first").exits(0).prints(&["1 known", "toy 0.1 (build "]);
    release("OSError(\"data corrupt\")");
    night("--resume").exits(64).prints(&["must not mix builds"]);
    night("--label second").exits(1).prints(&["another message"]);
    let text = messages.try_iter().last().unwrap();
    let new = text.lines().find(|line| line.contains("new: crash")).unwrap();
    assert!(new.contains("data corrupt") && new.contains(", first; first bad "), "{text}");
    assert!(text.contains("https://lab/suites/s/") && text.contains("/report.html"), "{text}");
}

#[test]
fn a_night_that_cannot_start_is_red_and_calls_the_webhook() {
    let sandbox = Sandbox::new();
    let (url, messages) = webhook();
    let fails = |command: &str, code, reason: &str| {
        let mut command = sandbox.deposed(&format!("suite {command} --webhook {url}"));
        Finished::of(command.env("NO_PROXY", "127.0.0.1").output().unwrap()).exits(code);
        let text = messages.try_recv().unwrap();
        assert!(text.contains(reason), "{text}");
    };
    sandbox.write("broken.toml", "name = 's'\ncells = [{");
    sandbox.write_suite("cells = [{ scenario.steps = [{ inject = 'meteor' }] }]");
    for (command, code, reason) in
        [("run broken.toml", 64, "broken.toml"), ("run s.toml", 64, "meteor")]
    {
        fails(command, code, reason);
        let metrics = fs::read_to_string(sandbox.results().join("metrics.prom")).unwrap();
        assert!(metrics.contains("deposed_suite_success{suite=\"s\"} 0"), "{metrics}");
        let page = fs::read_to_string(sandbox.results().join("dashboard.html")).unwrap();
        assert!(page.contains("could not start") && page.contains(reason), "{page}");
    }
    sandbox.write_suite("cells = [{}]");
    fails("run s.toml --results /dev/full/results", 3, "/dev/full/results");
}

#[test]
fn a_finding_of_a_killed_night_is_posted_once_and_can_be_worked_on() {
    let sandbox = Sandbox::new();
    let (url, messages) = webhook();
    toy::write_store(&sandbox, ":", toy::FORGETS_WRITES);
    sandbox.write_suite(&format!(
        "cells = [{{ name = 'a', system = 'toy/' }}, {{ name = 'b', {ENDLESS} }}]"
    ));
    let command = |words: &str| {
        let mut command = sandbox.deposed(words);
        command.envs([("DEPOSED_WEBHOOK", &*url), ("NO_PROXY", "127.0.0.1")]);
        command
    };
    let has_state = |state: &str| {
        let metrics = fs::read_to_string(sandbox.results().join("metrics.prom")).unwrap();
        metrics.contains(&format!("state=\"{state}\"}} 1"))
    };
    let mut suite = sandbox.start_until(command("suite run s.toml"), "002-b");
    assert!(has_state("running"));
    suite.kill().unwrap();
    suite.wait().unwrap();
    let text = messages.recv_timeout(Duration::from_secs(600)).unwrap();
    assert!(text.contains("was killed") && text.contains("• new: "), "{text}");
    assert!(has_state("died"));
    Finished::of(command("suite report s.toml").output().unwrap()).exits(0);
    assert!(messages.try_recv().is_err());

    let id = &Regex::new(r"\[([0-9a-f]{8})\]").unwrap().captures(&text).unwrap()[1];
    sandbox.run(&format!("check {id}")).exits(1);
    sandbox.run(&format!("export {id} --out bug")).exits(0);
    let repeat = format!("run --plan {id} --repeat 2 --trust-plan");
    sandbox.run(&repeat).exits(1).prints(&["2 of 2"]);
    toy::write_store(&sandbox, ":", "");
    sandbox.run(&repeat).exits(0).prints(&["0 of 2"]);
    sandbox.run(&format!("{repeat} --store-path nowhere")).exits(125);
}

#[test]
fn the_value_of_a_variable_is_a_secret_whatever_the_option_is_called() {
    let sandbox = Sandbox::new();
    let (url, messages) = webhook();
    toy::write_store(&sandbox, ":", "");
    let system = toy::SYSTEM.replace("DEFECT", "echo panic: bad {{ options.password }}");
    sandbox.write("toy/system.toml", &system.replace("password", "licence"));
    sandbox.write_suite("cells = [{ system = 'toy/', set.licence = '${LICENCE}' }]");
    let mut suite = sandbox.deposed(&format!("suite run s.toml --webhook {url}"));
    suite.envs([("LICENCE", "purplewalrus"), ("NO_PROXY", "127.0.0.1")]);
    let printed = Finished::of(suite.output().unwrap()).exits(1).text;
    let posted = messages.try_recv().unwrap();
    assert!(posted.contains("panic: bad [redacted]"), "{posted}");
    assert!(!(printed + &posted).contains("purplewalrus"), "{posted}");
    let search = sandbox.command("grep".as_ref(), "-rl purplewalrus results").output();
    Finished::of(search.unwrap()).exits(1);
}
