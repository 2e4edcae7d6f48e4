//! Tests of the etcd client against a real server, installed from Debian's packages if necessary.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use deposed_checkers::Verdict;
use deposed_core::{Client, ClientError, Invocation};
use deposed_history::fencing::STALE_TOKEN;
use deposed_lab::packages::{Install, Package, ensure};
use deposed_workloads::client::{ClientSource, ClientSpec, KINDS, exercise};
use serde_json::json;
use tokio::time::sleep;

use crate::local_remote::free_ports;
use crate::support::{check, connect, invoke, op, run, spec};

const PACKAGES: [(&str, &str); 3] =
    [("etcd", "etcd-server"), ("etcdctl", "etcd-client"), ("openssl", "openssl")];
const CERTIFICATES: &str = "
    new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    $new -subj /CN=ca -keyout ca.key -out ca.pem
    $new -subj /CN=nobody -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";

/// A single-member cluster that requires TLS client certificates.
struct Etcd {
    process: Child,
    port: u16,
    dir: tempfile::TempDir,
}

fn shell(script: &str) {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

impl Etcd {
    async fn start() -> Self {
        let needed = PACKAGES.map(|(program, package)| Package::providing(program, package));
        ensure(&needed, Install::Yes, &mut |_| {}).unwrap();
        let (dir, [port, peer]) = (tempfile::tempdir().unwrap(), free_ports());
        shell(&format!("cd {}{CERTIFICATES}", dir.path().display()));
        let arguments = format!(
            "--listen-client-urls https://127.0.0.1:{port} --advertise-client-urls \
             https://127.0.0.1:{port} --listen-peer-urls http://127.0.0.1:{peer} --bcrypt-cost 4 \
             --cert-file cert.pem --key-file key.pem --trusted-ca-file ca.pem --client-cert-auth"
        );
        let mut command = Command::new("etcd");
        command
            .args(arguments.split(' '))
            .current_dir(&dir)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let etcd = Self { process: command.spawn().unwrap(), port, dir };
        let endpoint = etcd.spec(&[]).endpoint().unwrap();
        for attempt in 0.. {
            let Err(error) = endpoint.status_query().unwrap().ready().await else { break };
            assert!(attempt < 600, "{error}");
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(endpoint.status_query().unwrap().primaries().await.unwrap().len(), 1);
        etcd
    }

    fn spec(&self, settings: &[(&str, &str)]) -> ClientSpec {
        let kind = *KINDS.iter().find(|kind| kind.name == "etcd").unwrap();
        let mut spec =
            spec(ClientSource::BuiltIn { kind, addr: ([127, 0, 0, 1], self.port).into() });
        spec.supports = kind.supports.iter().map(|&name| name.into()).collect();
        for name in ["ca", "cert", "key"] {
            spec.settings.insert(
                format!("{name}_file"),
                format!("{}/{name}.pem", self.dir.path().display()),
            );
        }
        spec.settings.extend(settings.iter().map(|&(name, value)| (name.into(), value.into())));
        spec
    }

    async fn client(&self, settings: &[(&str, &str)]) -> Box<dyn Client> {
        connect(&self.spec(settings)).await.unwrap()
    }

    fn etcdctl(&self, arguments: &str) {
        shell(&format!(
            "cd {}; etcdctl --endpoints https://127.0.0.1:{} --cacert ca.pem --cert cert.pem --key key.pem {arguments}",
            self.dir.path().display(),
            self.port
        ));
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[tokio::test]
async fn every_operation_works_for_a_user_confined_to_the_prefix() {
    let etcd = Etcd::start().await;
    let setup = "user add root:root,user grant-role root root,role add test,user add test:secret,\
        role grant-permission test --prefix readwrite run/,user grant-role test test,auth enable";
    setup.split(',').for_each(|command| etcd.etcdctl(command));
    let spec = etcd.spec(&[("user", "test"), ("password", "secret"), ("prefix", "run/")]);
    for (name, result) in
        exercise(&mut *connect(&spec).await.unwrap(), &spec.supports, spec.op_timeout, 0, |_, _| {})
            .await
    {
        assert_eq!(result, Ok(()), "{name}");
    }
    let mut outside = etcd.client(&[("user", "test"), ("password", "secret")]).await;
    let denied = ClientError::Definite("etcdserver: permission denied".into());
    assert_eq!(outside.invoke(&op("write", json!(["k", 1]))).await, Err(denied));
    for (setting, message) in
        [(("user", "test"), "authentication failed"), (("server_name", "other"), "certificate")]
    {
        let error = connect(&etcd.spec(&[setting, ("password", "wrong")])).await.err().unwrap();
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_are_valid() {
    let etcd = Etcd::start().await;
    let names = "register overwrite failover-log list-append rw-register replica-reads bank set \
        queue counter watch";
    for name in names.split(' ') {
        let mut client = etcd.client(&[("prefix", name)]).await;
        let analysis = check(name, &run(name, 50, |op| invoke(&mut *client, op)), &[]);
        assert_eq!(analysis.verdict, Verdict::Valid, "{name}: {analysis:?}");
    }
    etcd.etcdctl("compact 20");
    let mut client = etcd.client(&[]).await;
    let watch = op("watch", json!(["other", { "after": 0 }]));
    let skipped = Ok(json!(["other", { "after": 19, "events": [] }]).into());
    assert!((0..50).any(|_| invoke(&mut *client, &watch) == skipped));
}

/// The attempts to acquire a lock that take longer than a lease, and those that take a minute.
const OUTLAST_LEASE: u32 = 25;
const PATIENTLY: u32 = 300;

async fn acquire(client: &mut dyn Client, attempts: u32) -> Option<i64> {
    for _ in 0..attempts {
        if let Ok(grant) = client.invoke(&op("acquire", json!(["lock", null]))).await {
            return grant.as_list()?[1].get("token")?.as_int();
        }
        sleep(Duration::from_millis(200)).await;
    }
    None
}

async fn suspend_a_holder(etcd: &Etcd, session: &str, token: &str) -> Result<(), ClientError> {
    let settings =
        [("session", session), ("token", token), ("prefix", &format!("{session}{token}"))];
    let mut first = etcd.client(&settings).await;
    let mut second = etcd.client(&settings).await;
    let with =
        |name, token: i64| op(name, json!(["lock", { "token": token, "id": "a", "value": 1 }]));
    let old = acquire(&mut *first, PATIENTLY).await.unwrap();
    if session == "true" {
        assert_eq!(acquire(&mut *second, OUTLAST_LEASE).await, None, "heartbeats keep the lock");
    }
    first.invoke(&Invocation { then_suspend: true, ..with("renew", old) }).await.unwrap();
    let new = acquire(&mut *second, PATIENTLY).await.unwrap();
    second.invoke(&with("fenced-write", new)).await.unwrap();
    let stale_write = first.invoke(&with("fenced-write", old)).await;
    assert!(matches!(first.invoke(&with("renew", old)).await, Err(ClientError::Definite(_))));
    second.invoke(&with("release", new)).await.unwrap();
    assert!(old < new && Some(new) < acquire(&mut *first, PATIENTLY).await);
    stale_write.map(drop)
}

#[tokio::test]
async fn a_suspended_holder_loses_its_lock_and_only_tokens_stop_its_write() {
    let etcd = Etcd::start().await;
    let writes = tokio::join!(
        suspend_a_holder(&etcd, "false", "revision"),
        suspend_a_holder(&etcd, "true", "revision"),
        suspend_a_holder(&etcd, "false", "none"),
    );
    let rejected = Err(ClientError::Definite(STALE_TOKEN.into()));
    assert_eq!(writes, (rejected.clone(), rejected, Ok(())));
}
