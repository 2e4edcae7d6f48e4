//! deposed deletes and replaces only what it can show to be its own.

use deposed_core::System;

use super::fixture::{Fixture, IDLE};
use crate::local_remote::free_ports;

fn with_data(path: &str) -> String {
    format!("[service]\n{IDLE}\nuser = 'nobody'\ndata = '{path}'\n")
}

#[tokio::test]
async fn foreign_data_survives_every_step_unless_it_is_handed_over() {
    let mut f = Fixture::new(1);
    f.sh("mkdir -m 750 theirs; echo keep >theirs/file; ln -s theirs link").await;
    let body = with_data("@/link");
    f.assert_refused(&body, "theirs was not created by deposed").await;
    f.load(&body).unwrap().setup(&f.cluster).await.unwrap_err();
    f.teardown().await;
    assert_eq!(f.sh("cat theirs/file; stat -c %U theirs").await, "keep\nroot");

    f.options.allow_data_loss = true;
    let (_, service) = f.start(&body).await;
    assert!(service.owned_data(f.remote()).await.unwrap().ends_with("/theirs"));
    assert_eq!(f.sh("ls -A theirs; stat -c %U theirs").await, "nobody");
    f.teardown().await;
    assert_eq!(f.sh("stat -c '%U %a' theirs").await, "root 750");
}

#[tokio::test]
async fn a_later_run_does_not_inherit_a_directory_that_was_handed_over() {
    let mut f = Fixture::new(1);
    f.sh("mkdir theirs").await;
    f.options.allow_data_loss = true;
    let (system, service) = f.start(&with_data("@/theirs")).await;
    system.preflight(&f.cluster, f.remote()).await.unwrap();
    f.sh(&service.shell_command("stop")).await;
    let restored = std::fs::File::create(f.dir.path().join("theirs/restored")).unwrap();
    f.assert_refused(&with_data("@/other"), "is in use by").await;
    drop(restored);
    f.options.allow_data_loss = false;
    f.assert_refused(&with_data("@/other"), "--allow-data-loss again").await;
}

#[tokio::test]
async fn some_directories_cannot_be_handed_over() {
    let mut f = Fixture::new(1);
    f.options.allow_data_loss = true;
    f.sh("ln -s /var/lib link; mkdir busy").await;
    for path in ["/", "/etc/apt", "/home", "/var/lib/../log", "@/link"] {
        f.assert_refused(&with_data(path), "is unsafe as a data directory").await;
    }
    let _open = std::fs::File::create(f.dir.path().join("busy/file")).unwrap();
    f.assert_refused(&with_data("@/busy"), "is in use by").await;
    f.sh("mkdir log0").await;
    f.assert_refused(&with_data("@/data"), "log0 was not created by deposed").await;
}

#[tokio::test]
async fn a_directory_that_was_replaced_is_no_longer_owned() {
    let f = Fixture::new(1);
    let (_, service) = f.start(&with_data("@/data")).await;
    f.sh("rmdir data; mkdir data; echo keep >data/file").await;
    service.owned_data(f.remote()).await.unwrap_err();
    f.teardown().await;
    assert_eq!(f.sh("cat data/file").await, "keep");
}

#[tokio::test]
async fn files_are_restored_even_after_an_interrupted_run() {
    let f = Fixture::new(1);
    f.sh(
        "mkdir etc; cd etc; echo old >conf; chmod 600 conf; echo target >target; ln -s target link",
    )
    .await;
    let snapshot = "find etc -printf '%p %y %m %u %l\n' | sort; cat etc/conf etc/target";
    let before = f.sh(snapshot).await;
    let files = ["etc/conf", "etc/link", "etc/new/a b", "edited"]
        .map(|to| format!("[[service.files]]\nto = '@/{to}'\ncontent = 'x'\n"));
    let body = with_data("@/etc/deep/data") + &files.concat();
    f.start(&body).await;
    f.start(&body).await;
    assert_eq!(
        f.sh("echo mine >edited; cat etc/conf etc/link etc/new/* etc/target").await,
        "xxxtarget"
    );
    f.teardown().await;
    assert_eq!(f.sh(snapshot).await, before);
    assert_eq!(f.sh("cat edited.deposed-modified").await, "mine");
}

#[tokio::test]
async fn existing_logs_are_kept_and_their_old_lines_are_told_apart() {
    let f = Fixture::new(1);
    f.sh("mkdir 'a b' c; echo keep >a; echo old | tee 'a b/grown.log' >'a b/rotated.log'").await;
    let (_, service) = f.start(&(with_data("@/data") + "logs = ['@/a b/*.log', '@/c/*']")).await;
    f.sh("echo new >>'a b/grown.log'; echo replaced >'a b/rotated.log'; echo other >c/grown.log")
        .await;
    let logs = service.preexisting_logs(f.remote()).await.unwrap();
    assert!(matches!(&logs[..], [(path, 4)] if path.ends_with("a b/grown.log")), "{logs:?}");
    f.teardown().await;
    assert_eq!(f.sh("cat a 'a b/grown.log'").await, "keep\nold\nnew");
}

#[tokio::test]
async fn only_a_foreign_listener_blocks_a_port() {
    let f = Fixture::new(2);
    let [port] = free_ports();
    let body = format!(
        "[service]\ndata = '@/data{{{{ node.index }}}}'\nports.a = {port}\nready.port = 'a'\n\
         start = '''exec perl -MIO::Socket -e '$s = IO::Socket::INET->new(Listen => 1, LocalAddr => shift); sleep 600' {{{{ node.addr }}}}:{port}'''"
    );
    let (system, _) = f.start(&body).await;
    system.preflight(&f.cluster, f.remote()).await.unwrap();
    let _foreign = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    f.assert_refused(&body, &format!("port {port} is taken by")).await;
}

#[tokio::test]
async fn preflight_reports_missing_prerequisites() {
    let mut f = Fixture::new(1);
    f.options.install = false;
    for (install, expected) in [
        ("packages = ['dash', 'no-such-package']", "`apt-get install no-such-package`"),
        ("packages = { sh = 'a', no-such-program = 'b' }", "`apt-get install b`"),
        ("upload = [{ from = 'absent', to = '@/x' }]", "absent: no such file"),
    ] {
        f.assert_refused(&format!("install.{install}\n{}", with_data("@/data")), expected).await;
    }
    f.assert_refused(&with_data("@/data").replace("nobody", "no-such-user"), "there is no user")
        .await;
    f.assert_refused(
        "[service]\nunit = 'absent'\nready.run = 'true'",
        "cannot attach to absent.service",
    )
    .await;
    assert_eq!(f.sh("ls -A").await, "");
}
