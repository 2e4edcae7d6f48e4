//! The examples in the documentation work, and its links resolve. `bug_search` follows the tutorial.

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

use crate::sandbox::{Finished, Sandbox, until_writes};

const README: &str = include_str!("../../../README.md");
const CHECKING: &str = include_str!("../../docs/checking.md");

/// Returns the contents of a document's code blocks in one language.
pub(crate) fn blocks<'a>(document: &'a str, language: &str) -> Vec<&'a str> {
    let all = document.split("```").skip(1).step_by(2);
    all.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Returns the lines of a document's shell blocks, without their comments.
pub(crate) fn shell_commands(document: &str) -> Vec<&str> {
    let lines = blocks(document, "sh").into_iter().flat_map(str::lines);
    lines.map(|line| line.split(" #").next().unwrap().trim_end()).collect()
}

/// Returns what follows the program's name in a command that runs deposed.
#[track_caller]
pub(crate) fn arguments(command: &str) -> &str {
    let programs = ["deposed ", "$ deposed ", "cargo run -- "];
    programs.iter().find_map(|program| command.strip_prefix(program)).expect(command)
}

/// The path and text of each user-facing document.
fn documents() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let guides = fs::read_dir(root.join("harness/docs")).unwrap().map(|file| file.unwrap().path());
    let others = [
        "README.md",
        "harness/ARCHITECTURE.md",
        "results/README.md",
        "checkers/README.md",
        "harness/README.md",
        "nemeses/README.md",
        "workloads/README.md",
        ".github/CONTRIBUTING.md",
        ".github/SECURITY.md",
        "workloads/TRACK_RECORD.md",
    ];
    let paths = guides.chain(others.map(|path| root.join(path))).filter(|path| path.is_file());
    paths.map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

#[test]
fn documented_commands_parse() {
    let command = Regex::new(r"(?m)^(?:\$ )?(deposed [^#|>\n]*)").unwrap();
    let mut count = 0;
    let mut errors = Vec::new();
    for (path, text) in documents() {
        for block in text.replace("\\\n", " ").split("```").skip(1).step_by(2) {
            for (_, [line]) in command.captures_iter(block).map(|found| found.extract()) {
                let arguments = line.split_whitespace().map(|word| word.trim_matches(['\'', '"']));
                if let Err(error) = deposed::cli::command().try_get_matches_from(arguments) {
                    errors.push(format!("{}: {line}\n{error}", path.display()));
                }
                count += 1;
            }
        }
    }
    assert!(count > 20 && errors.is_empty(), "{count} commands\n{}", errors.join("\n"));
}

/// The example is run exactly as it is written, and so with a random seed.
#[test]
fn the_readmes_redis_example_shows_its_violation() {
    let sandbox = Sandbox::new();
    let example = arguments(blocks(README, "console")[0].lines().next().unwrap());
    let mut run = sandbox.command(env!("CARGO_BIN_EXE_deposed").as_ref(), example);
    Finished::of(run.output().unwrap())
        .exits(1)
        .prints(&["acknowledged writes lost", "An acknowledged write to"]);
    let [_, _, check, logs, export, ..] = shell_commands(README)[..] else { panic!("{README}") };
    sandbox.run(arguments(check)).exits(1);
    sandbox.run(arguments(logs)).exits(0).prints(&["FAULT", "WITNESS"]);
    sandbox.run(arguments(export)).exits(0).prints(&["issue.md"]);
}

/// Commands that take minutes are cut short by further flags, or are only dry runs. Other tests run
/// such commands to their end.
#[test]
fn the_other_commands_of_the_readme_run() {
    let commands = shell_commands(README);
    let [
        run,
        tests,
        _,
        _,
        _,
        validate,
        scorecard,
        compare,
        protections,
        new,
        doctor,
        suite,
        upgrade,
        hosts,
        foreign,
    ] = commands[..]
    else {
        panic!("the tests must run each of {commands:#?}");
    };
    assert_eq!(tests, "cargo test --workspace");
    let sandbox = Sandbox::new();
    let run_with = |command, flags: &str| sandbox.run(&format!("{} {flags}", arguments(command)));
    run_with(run, &until_writes(100)).exits(0);
    run_with(validate, "--budget 1s --jobs 1").exits(2).prints(&["scorecard.html"]);
    run_with(scorecard, "--dry-run").exits(0).prints(&["standby"]);
    run_with(compare, "--dry-run").exits(0).prints(&["min-replicas-to-write 1"]);
    run_with(protections, "--dry-run").exits(0).prints(&["without quorum"]);
    run_with(new, "").exits(0);
    run_with(doctor, "--lab-nodes 1").exits(0);
    run_with(suite, "--only canary").exits(0).prints(&["1 passed"]);
    run_with(upgrade, "--dry-run").exits(0).prints(&["inject upgrade"]);
    sandbox.write("cluster.toml", "nodes = [{ addr = '127.0.0.2' }, { addr = '127.0.0.3' }]");
    run_with(hosts, "").exits(0).prints(&["127.0.0.3"]);
    sandbox.write("history.edn", blocks(CHECKING, "edn")[1]);
    run_with(foreign, "").exits(0);
}

#[test]
fn the_worked_examples_have_the_documented_anomalies() {
    let sandbox = Sandbox::new();
    let histories = blocks(CHECKING, "edn");
    let sessions = blocks(CHECKING, "console");
    assert_eq!((histories.len(), sessions.len()), (3, 3));
    for (history, session) in histories.into_iter().zip(sessions) {
        let (command, output) = session.split_once('\n').unwrap();
        sandbox.write(arguments(command).split(' ').nth(1).unwrap(), history);
        sandbox.run(arguments(command)).exits(1).prints(&[output.trim_end()]);
    }
}

#[test]
fn the_short_help_of_the_main_commands_fits_on_a_screen() {
    for name in ["run", "validate", "compare"] {
        let command = deposed::cli::command().find_subcommand(name).unwrap().clone();
        let help = command.term_width(100).render_help().to_string();
        assert!(help.lines().count() <= 45, "{help}");
    }
}

#[test]
fn relative_links_resolve() {
    let link = Regex::new(r"\]\(([^):#]+)[)#]").unwrap();
    for (path, text) in documents() {
        for (_, [target]) in link.captures_iter(&text).map(|found| found.extract()) {
            assert!(path.with_file_name(target).exists(), "{}: {target}", path.display());
        }
    }
}
