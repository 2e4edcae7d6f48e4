//! Rendering of services that run in an image.

use deposed_core::{Node, Service, StoreBuild, System, SystemSource};
use deposed_workloads::{LoadError, SystemOptions, declared_images, load_source};

fn source(services: &str) -> SystemSource {
    let text = format!(
        "schema = 2\nname = 's'\nsupports = ['read']\nclient.run = ['sh']\n{}",
        services.replace("READY", "ready.run = 'true'")
    );
    SystemSource { label: "s.toml".into(), text, dir: Some("/stores/s".into()) }
}

fn services(text: &str) -> Result<Vec<Service>, LoadError> {
    let build = StoreBuild {
        version: None,
        origin: "image".into(),
        image: Some("store".into()),
        sha256: String::new(),
        dir: "/cache".into(),
        node_dir: "/image".into(),
        node_bin: "/image/bin".into(),
    };
    let node = Node::new("n1", [10, 0, 0, 1].into());
    let other =
        StoreBuild { node_dir: "/other".into(), node_bin: "/other/bin".into(), ..build.clone() };
    let other_images = [("sidecar".into(), other)].into();
    let options = SystemOptions { store: Some(build), other_images, ..SystemOptions::default() };
    Ok(load_source(&source(text), std::slice::from_ref(&node), &options)?.services(&node))
}

#[test]
fn directories_files_and_logs_are_mounted_in_the_image() {
    let text = "[services.db]\nimage = 'store'\nimage_data = '/db'\nuser = 'db'\nREADY\n\
        logs = ['/db/log/*', '/var/log/db/*/x.log', '{{ log }}/y.log']\n\
        files = [{ to = '/etc/db.conf', content = '' }, { to = '{{ data }}/a', content = '' }]\n\
        [services.proxy]\nstart = 'proxy'\nuser = 'nobody'\nREADY";
    let [db, proxy] = &services(text).unwrap()[..] else { panic!() };
    assert_eq!((proxy.image.as_ref(), proxy.user.as_deref()), (None, Some("nobody")));
    assert!(db.start.ends_with("exec deposed_entrypoint"), "{}", db.start);
    let data = "/var/lib/deposed/s/db";
    let log = "/var/log/deposed/s/db";
    let logs = [
        format!("{data}/log/*"),
        format!("{log}/image/var/log/db/*/x.log"),
        format!("{log}/y.log"),
    ];
    assert_eq!(db.logs[..3], logs);
    let image = db.image.as_ref().unwrap();
    assert_eq!((image.user.as_deref(), db.user.as_deref()), (Some("db"), None));
    let staged = "/var/lib/deposed-state/s/n1/staged/db/etc/db.conf";
    assert_eq!(image.own_files, [staged.to_owned(), format!("{data}/a")]);
    let mounts = image.mounts.iter().map(|mount| (&*mount.target, &*mount.source));
    let own_logs = format!("{log}/image/var/log/db");
    let expected = [
        (data, data),
        (log, log),
        ("/db", data),
        ("/var/log/db", &*own_logs),
        ("/etc/db.conf", staged),
    ];
    assert_eq!(std::collections::BTreeSet::from_iter(mounts), expected.into());
}

#[test]
fn an_image_has_the_files_of_its_own_service_and_those_of_the_node() {
    let text = "install.upload = [{ from = 'tool', to = '/bin/tool' }]\n\
        [services.a]\nimage = 'store'\nREADY\nfiles = [{ to = '/etc/passwd', from = 'a' }]\n\
        [services.b]\nimage = 'store'\nREADY\nfiles = [{ to = '/etc/passwd', content = '' }]";
    for service in services(text).unwrap() {
        let staged = service.staged_file("/etc/passwd");
        let mounts = service.image.unwrap().mounts;
        let files = mounts[2..].iter().map(|mount| (&*mount.source, &*mount.target));
        assert_eq!(Vec::from_iter(files), [(&*staged, "/etc/passwd"), ("/bin/tool", "/bin/tool")]);
    }
}

#[test]
fn several_volumes_share_the_data_directory() {
    let text = "[services.db]\nimage = 'store'\nimage_data = ['/db', '/var/wal']\nREADY\n\
        logs = ['/var/wal/*.log']";
    let db = services(text).unwrap().remove(0);
    let data = "/var/lib/deposed/s";
    assert_eq!(db.logs[0], format!("{data}/var/wal/*.log"));
    let mounts = db.image.unwrap().mounts;
    for target in ["/db", "/var/wal"] {
        let mount = mounts.iter().find(|mount| mount.target == target).unwrap();
        assert_eq!(mount.source, format!("{data}{target}"));
    }
    assert!(services(&text.replace("'/db'", "'/../db'")).is_err());
}

#[test]
fn each_service_runs_in_the_image_that_it_names() {
    let text = "[services.sidecar]\nimage = './b.tar'\nauxiliary = true\nREADY\n\
                [services.a]\nimage = './a.tar'\nREADY\n";
    let declared = declared_images(&source(text)).unwrap();
    assert_eq!(declared.store.unwrap().to_string(), "/stores/s/a.tar");
    assert_eq!(Vec::from_iter(declared.others.keys()), ["sidecar"]);
    for service in services(text).unwrap() {
        let dir = if service.name == "a" { "/image" } else { "/other" };
        assert_eq!(service.image.unwrap().dir, dir);
        assert!(service.start.contains(&format!("{dir}/bin")), "{}", service.start);
    }
}

#[test]
fn what_cannot_work_in_an_image_is_refused() {
    let one = "[services.a]\nimage = './a.tar'\nREADY\n";
    for (more, expected) in [
        ("logs = ['/*.log']", "needs a fixed directory"),
        ("unit = 'a'", "files and image"),
        ("files = [{ to = '{{ data }}/../../x', content = '' }]", "without `..`"),
        ("files = [{ to = '/x' }]", "exactly one of `content` and `from`"),
    ] {
        let error = services(&format!("{one}{more}")).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
