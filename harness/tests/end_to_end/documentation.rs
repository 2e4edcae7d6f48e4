//! The commands in the documentation parse, its links resolve, and manual pages are complete.

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

use crate::sandbox::Sandbox;

/// The path and text of each user-facing document.
fn documents() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let guides = fs::read_dir(root.join("harness/docs")).unwrap().map(|file| file.unwrap().path());
    let others =
        ["README.md", "harness/ARCHITECTURE.md", "results/README.md", "workloads/TRACK_RECORD.md"];
    let paths = guides.chain(others.map(|path| root.join(path))).filter(|path| path.is_file());
    paths.map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

#[test]
fn documented_commands_parse() {
    let command = Regex::new(r"(?m)^(?:\$ )?(deposed [^#|>\n]*)").unwrap();
    let (mut count, mut errors) = (0, Vec::new());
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

#[test]
fn the_short_help_of_the_main_commands_fits_on_a_screen() {
    for name in ["run", "validate"] {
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

#[test]
fn every_visible_command_has_a_manual_page() {
    let sandbox = Sandbox::new();
    let dir = sandbox.results().join("man1");
    sandbox.run(&format!("man {}", dir.display())).exits(0);
    for command in deposed::cli::command().get_subcommands() {
        let page = dir.join(format!("deposed-{}.1", command.get_name()));
        assert_eq!(page.is_file(), !command.is_hide_set(), "{}", page.display());
    }
    let page = fs::read_to_string(dir.join("deposed-run.1")).unwrap();
    assert!(page.contains(r"\-\-fault\-duration"), "{page}");
}
