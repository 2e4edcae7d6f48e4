//! A store that runs from a container image: from a real registry behind a password, or from an archive.

use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use deposed_lab::packages::{self, Install, Package};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::sandbox::{Finished, Sandbox};

const PASSWORD: &str = "registry-password";
/// The user `tester` with [`PASSWORD`].
const HTPASSWD: &str = "tester:$2b$04$abcdefghijklmnopqrstuuvMfIFKvu0UMo4ROgipiW53f9qa5YK3q";
/// The same login as Docker stores it.
const AUTH: &str = "dGVzdGVyOnJlZ2lzdHJ5LXBhc3N3b3Jk";

/// A registry on the loopback interface, which ends when this is dropped.
struct ImageRegistry {
    process: Child,
    address: String,
}

impl Drop for ImageRegistry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl ImageRegistry {
    fn start(sandbox: &Sandbox) -> Self {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let config = json!({
            "version": "0.1",
            "storage": { "filesystem": { "rootdirectory": sandbox.dir.path().join("registry") } },
            "http": { "addr": address },
            "auth": { "htpasswd": { "realm": "test", "path": sandbox.write("users", HTPASSWD) } },
        });
        sandbox.write("registry.yml", &config.to_string());
        sandbox.write("auth.json", &json!({ "auths": { &address: { "auth": AUTH } } }).to_string());
        let mut serve = sandbox.command("docker-registry".as_ref(), "serve registry.yml");
        let process = serve.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let registry = Self { process, address };
        crate::waiting::until("the registry's start", || {
            TcpStream::connect(&registry.address).is_ok()
        });
        registry
    }

    /// Builds `etcd.tar` for a user, and pushes it as `etcd:stable`. Returns its digest in the registry.
    fn publish(&self, sandbox: &Sandbox, user: u32) -> String {
        let run = |program: &str, words: &str| {
            let output = logged_in(sandbox.command(program.as_ref(), words)).output().unwrap();
            Finished::of(output).exits(0).text
        };
        sandbox.write("build.sh", include_str!("build.sh"));
        run("sh", &format!("build.sh etcd.tar {user}"));
        let target = format!("docker://{}/etcd:stable", self.address);
        let options = "-q --dest-tls-verify=false --dest-compress-level=1";
        run("skopeo", &format!("copy {options} docker-archive:etcd.tar {target}"));
        let manifest = run("skopeo", &format!("inspect --raw --tls-verify=false {target}"));
        Sha256::digest(manifest).iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

fn logged_in(mut command: Command) -> Command {
    command.env("REGISTRY_AUTH_FILE", "auth.json");
    command
}

fn install_programs() {
    let wanted = [("etcd", "etcd-server"), ("etcdctl", "etcd-client")].into_iter();
    let wanted = wanted.chain(["skopeo", "docker-registry"].map(|name| (name, name)));
    let wanted = Vec::from_iter(wanted.map(|(program, name)| Package::providing(program, name)));
    packages::ensure(&wanted, Install::Yes, &mut |_| {}).unwrap();
}

#[test]
fn an_image_has_its_own_files_and_jobs_and_its_nodes_keep_their_names() {
    install_programs();
    let sandbox = Sandbox::new();
    sandbox.write("build.sh", include_str!("build.sh"));
    let cache = sandbox.dir.path().join("cache");
    let finish = |mut command: Command| {
        Finished::of(command.env("XDG_CACHE_HOME", &cache).output().unwrap()).exits(0)
    };
    finish(sandbox.command("sh".as_ref(), "build.sh etcd.tar 1001"));
    finish(sandbox.command("sh".as_ref(), "build.sh tools.tar 1002"));
    // The store's user exists only in this file, which on a node would lock deposed out.
    let user =
        "user = 'member'\nfiles = [{ to = '/etc/passwd', content = 'member:x:1001:1001::/:' }, ";
    let job = "[[init]]\nimage = './tools.tar'\nrun = 'deposed_image etcdctl --endpoints second:2379 put job done'\n[[init]]";
    let version = "\nversion = 'deposed_image etcdctl get job --print-value-only' #";
    // The second node must have its name at every start, also after a reboot.
    let named = "[ {{ node.index }} != 1 ] || [ $(hostname) = second ] && exec deposed_entrypoint";
    let text = include_str!("system.toml")
        .replace("min_nodes = 1", "hosts = ['first', 'second', 'third']")
        .replace("exec deposed_entrypoint", named)
        .replace("files = [", user)
        .replace("[init]", job)
        .replace("[service.env]", "[service.env]\n'log.level' = 'info'")
        .replace("\nversion =", version);
    sandbox.write("system.toml", &text);
    let flags = "--time 5s --rate 100 --faults power-off:all --fault-duration 1s";
    finish(sandbox.deposed(&format!("run system.toml {flags}")));
    sandbox.assert_proven_and_healed(&["power-off"]);
    assert_eq!(sandbox.json("plan.json")["environment"]["system_version"], "done");
    sandbox
        .run("run system.toml --lab-nodes 5 --dry-run")
        .exits(64)
        .prints(&["hosts: names 3 nodes"]);
}

#[test]
fn in_the_container_new_files_belong_to_the_owner_of_the_volume() {
    let sandbox = Sandbox::new();
    let dir = sandbox.dir.path();
    let older = sandbox.write("older", "");
    // Files that were created within two seconds before the command count as its own.
    std::thread::sleep(Duration::from_secs(3));
    std::os::unix::fs::chown(dir, Some(1234), Some(1235)).unwrap();
    let mut new = sandbox.deposed("new mine");
    Finished::of(new.env("DEPOSED_VOLUME", dir).env_remove("SUDO_UID").output().unwrap()).exits(0);
    let owner = |path: &Path| path.metadata().map(|file| (file.uid(), file.gid())).unwrap();
    let paths = [dir.join("mine"), dir.join("mine/client.py"), older];
    assert_eq!(paths.map(|path| owner(&path)), [(1234, 1235), (1234, 1235), (0, 0)]);
}

#[test]
fn etcd_runs_from_an_image_under_faults() {
    install_programs();
    let sandbox = Sandbox::new();
    let registry = ImageRegistry::start(&sandbox);
    let digest = registry.publish(&sandbox, 1001);
    let image = format!("{}/etcd:stable", registry.address);
    sandbox.write("system.toml", include_str!("system.toml"));
    let cache = sandbox.dir.path().join("cache");
    let finish = |mut command: Command| {
        Finished::of(command.env("XDG_CACHE_HOME", &cache).output().unwrap())
    };
    let deposed = |words: &str| finish(logged_in(sandbox.deposed(words)));

    let run = format!("run system.toml --store-image {image} --rate 100");
    finish(sandbox.deposed(&run)).exits(3).prints(&["cannot pull the image", "skopeo login"]);
    assert!(!sandbox.results().exists());

    let faults = ["kill", "pause", "partition", "clock", "disk-power-loss"];
    let schedule = format!("--time 15s --faults {} --fault-duration 2s", faults.join(","));
    deposed(&format!("{run} {schedule}")).exits(0);
    sandbox.assert_proven_and_healed(&faults);
    assert_eq!(sandbox.json("plan.json")["system"]["build"]["sha256"], digest);
    let search = |words: &str| sandbox.command("grep".as_ref(), words).output().unwrap();
    Finished::of(search(&format!("-r -e {PASSWORD} -e {AUTH} results"))).exits(1);
    Finished::of(search("-rl --include=own.log* leader results")).exits(0);

    // The tag moves on, and the cache is lost. The new image has another user.
    assert_ne!(registry.publish(&sandbox, 1002), digest);
    std::fs::remove_dir_all(cache.join("deposed/images")).unwrap();
    let upgrade = "--upgrade-to etcd.tar --faults upgrade --time 8s --lab-nodes 1";
    deposed(&format!("run --plan latest {upgrade}")).exits(0);
    assert_eq!(sandbox.json("results.json")["faults"]["upgrade"]["proven"], 1);
    assert_eq!(sandbox.json("plan.json")["system"]["build"]["sha256"], digest);

    deposed("new mine --image etcd.tar").exits(0);
    let mine = std::fs::read_to_string(sandbox.dir.path().join("mine/system.toml")).unwrap();
    assert!(
        mine.contains("image_data = \"/etcd-data\"") && mine.contains("client = 2379"),
        "{mine}"
    );
    deposed("run mine --dry-run").exits(0).prints(&["pull the image", "etcd.tar"]);
}
