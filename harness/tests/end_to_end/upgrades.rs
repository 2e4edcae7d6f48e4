//! Rolling upgrades of a toy store.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::sandbox::Sandbox;

#[test]
fn a_new_version_that_cannot_read_the_old_data_is_caught() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    let system = include_str!("../../template/system.toml");
    let lines = system.lines().filter(|line| !line.starts_with("upload"));
    let builds = "\n[builds]\nprogram = 'mystore-server'\n";
    sandbox.write("toy/system.toml", &(Vec::from_iter(lines).join("\n") + builds));
    // Versions 0.2 and 0.3 rename a table, but only 0.3 migrates the old one.
    let migration = r#"
database.execute("create table if not exists kv (key primary key, value)")
database.execute("alter table kv rename to entries")"#;
    let creation = r#"
database.execute("create table if not exists kv (key primary key, value)")"#;
    let lookup = r#"
if database.execute("select * from sqlite_master").fetchone():
    database.execute("select * from entries")
database.execute("create table if not exists entries (key primary key, value)")"#;
    let old = include_str!("../../template/server.py");
    let renamed = old.replace("from kv", "from entries").replace("into kv", "into entries");
    for (version, text) in [
        ("0.1", old.to_owned()),
        ("0.2", renamed.replace(creation, lookup)),
        ("0.3", renamed.replace(creation, migration)),
    ] {
        fs::create_dir(sandbox.dir.path().join(format!("v{version}"))).unwrap();
        let program =
            sandbox.write(&format!("v{version}/mystore-server"), &text.replace("0.1", version));
        fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
    }

    let flags = "--time 4s --lab-nodes 2 --faults none --rate 100 --recovery-time 3s";
    sandbox
        .run(&format!("run toy/system.toml --store-path v0.1 --upgrade-to v0.2 {flags}"))
        .exits(1)
        .prints(&[
            "on n1 ended with exit code 1 when it was upgraded to 0.2",
            "no such table: entries",
        ]);
    assert_eq!(
        sandbox.json("results.json")["title"],
        "mystore 0.1 → 0.2: 1 failed restart after n1 was upgraded"
    );

    // As in a run of the default length, the load goes on until the upgrade is over.
    let mut plan = sandbox.json("plan.json");
    plan["limits"]["time"] = "1s".into();
    plan["limits"]["recovery_time"] = "15s".into();
    sandbox.write("control.json", &plan.to_string());
    sandbox
        .run("run --plan control.json --upgrade-to v0.3")
        .exits(0)
        .prints(&["every node moved from 0.1 to 0.3; the cluster ran mixed versions for"]);
    assert_eq!(sandbox.json("results.json")["faults"]["upgrade"]["proven"], 2);
}

#[test]
fn a_rollback_returns_to_the_old_version_and_catches_one_that_cannot_start_again() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    let system = include_str!("../../template/system.toml");
    let lines = system.lines().filter(|line| !line.starts_with("upload"));
    let builds = "\n[builds]\nprogram = 'mystore-server'\n";
    sandbox.write("toy/system.toml", &(Vec::from_iter(lines).join("\n") + builds));
    // Each version marks the data with its format, and refuses a later one.
    for (version, format) in [("0.1", 1), ("0.2", 1), ("0.3", 2)] {
        let guard = format!(
            "assert database.execute('pragma user_version').fetchone()[0] <= {format}, 'too new'\n\
             database.execute('pragma user_version = {format}')\n"
        );
        let creation = "database.execute(\"create table";
        let text = include_str!("../../template/server.py").replace("0.1", version);
        fs::create_dir(sandbox.dir.path().join(version)).unwrap();
        let name = format!("{version}/mystore-server");
        let program = sandbox.write(&name, &text.replace(creation, &(guard + creation)));
        fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
    }

    let run =
        "run toy/system.toml --time 4s --lab-nodes 1 --faults upgrade:rollback --store-path ./0.1";
    sandbox
        .run(&format!("{run} --upgrade-to ./0.2"))
        .exits(0)
        .prints(&["n1 moved from 0.1 to 0.2; n1 rolled back"]);
    sandbox
        .run(&format!("{run} --upgrade-to ./0.3 --recovery-time 3s"))
        .exits(1)
        .prints(&["when it was rolled back to 0.1", "too new"]);
}
