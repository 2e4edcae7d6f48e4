//! Each client for a protocol against a real server that demands TLS and a password.

use std::process::Command;

use crate::sandbox::{Sandbox, until_writes};

/// Tries the rest of a description. The server finds its key and certificate in `tls.pem`, and clients trust `cert.pem`.
fn doctor(description: &str, expected_steps: &[&str]) {
    let sandbox = Sandbox::new();
    let request = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=db \
                   -addext subjectAltName=DNS:db,IP:10.73.0.1 -addext basicConstraints=CA:FALSE";
    let openssl =
        Command::new("openssl").args(request.split(' ')).current_dir(&sandbox.dir).output();
    assert!(openssl.unwrap().status.success());
    let read = |name| std::fs::read_to_string(sandbox.dir.path().join(name)).unwrap();
    let files = format!(
        "[[service.files]]\nto = '{{{{ data }}}}/tls.pem'\nmode = '0600'\ncontent = '''{}{}'''\n",
        read("key.pem"),
        read("cert.pem")
    );
    sandbox.write(
        "store.toml",
        &format!("schema = 2\nname = 'store'\ndefaults.nodes = 1\n{description}\n{files}"),
    );
    sandbox.run("doctor store.toml").exits(0).prints(expected_steps);
}

#[test]
fn postgres_as_a_user_who_may_call_no_pg_function() {
    let description = r#"
install.packages = ["postgresql"]
[client]
kind = "postgres"
settings = { database = "postgres", user = "ann", password = "sesame", ca_file = "cert.pem", server_name = "db", reads = "own-node" }
[service]
user = "postgres"
ports.client = 5432
ready.client = true
start = '''
PATH=$(ls -dv /usr/lib/postgresql/*/bin | tail -n 1):$PATH
if [ ! -d db ]; then
    initdb --no-sync --no-locale --auth=reject db
    echo 'hostssl postgres ann all scram-sha-256' >db/pg_hba.conf
    postgres --single -D db -c exit_on_error=on postgres <<END || exit
CREATE USER ann PASSWORD 'sesame'; CREATE SCHEMA AUTHORIZATION ann
UPDATE pg_proc SET proacl = '{}' WHERE starts_with(proname, 'pg_')
END
fi
exec postgres -D db -h '*' -k '' -c ssl=on -c ssl_cert_file=../tls.pem -c ssl_key_file=../tls.pem
'''"#;
    doctor(
        description,
        &["ok    range-txn", "ok    remove-txn", "ok    rollback-txn", "ok    dequeue"],
    );
}

#[test]
fn mysql_without_autocommit_and_with_a_statement_in_another_dialect() {
    let description = r#"
install.packages = ["mariadb-server"]
[client]
kind = "mysql"
[client.settings]
database = "shop"
user = "ann"
password = "sesame"
ca_file = "cert.pem"
on_connect = "SET sql_mode = 'PIPES_AS_CONCAT'; SET autocommit = 0"
short_locks = "true"
concat = "{table}.v || {suffix}"
[service]
user = "mysql"
ports.client = 3306
ready = { client = true, within = "2m" }
start = '''
set -- --no-defaults --datadir="$PWD/db" --skip-name-resolve --innodb-log-file-size=16M
[ -d db ] || mariadb-install-db "$@" --skip-test-db || exit
echo "CREATE DATABASE IF NOT EXISTS shop;" >init.sql
echo "GRANT ALL ON shop.* TO ann IDENTIFIED BY 'sesame' REQUIRE SSL;" >>init.sql
exec mariadbd "$@" --socket="$PWD/socket" --init-file="$PWD/init.sql" --ssl-cert="$PWD/tls.pem" --ssl-key="$PWD/tls.pem"
'''"#;
    doctor(description, &["ok    range-txn", "ok    remove-txn", "ok    counter-read"]);
}

const REDIS: &str = r#"
install.packages = ["redis-server"]
[service]
user = "nobody"
ports.client = 6379
ready.client = true
start = '''
exec redis-server --port 0 --tls-port 6379 --tls-cert-file tls.pem --tls-key-file tls.pem --tls-auth-clients no \
    --tls-ca-cert-file tls.pem --tls-cluster yes --requirepass sesame --appendonly yes --cluster-enabled CLUSTER \
    --cluster-announce-ip {{ node.addr }}
'''
[client]
settings.password = "sesame"
settings.ca_file = "cert.pem"
"#;

#[test]
fn redis_alone() {
    doctor(
        &(REDIS.replace("CLUSTER", "no") + "kind = 'redis'"),
        &["ok    cas", "ok    renew", "ok    list-txn"],
    );
}

#[test]
fn redis_cluster_with_and_without_the_drivers_retries() {
    let cluster = r#"kind = "redis-cluster"
settings.retries = "{{ options.retries }}"
settings.reads = "replicas"
[options.retries]
default = "false"
alternatives = ["true"]
[init]
run = '''
cli() { redis-cli --tls --insecure --no-auth-warning -a sesame "$@"; }
cli cluster addslotsrange 0 16383
until cli cluster info | grep -q cluster_state:ok; do sleep 0.1; done
'''"#;
    doctor(
        &(REDIS.replace("CLUSTER", "yes") + cluster),
        &["ok    acquire", "works with --set retries=true"],
    );
}

#[test]
#[ignore = "it needs micromamba, and `.ci/soak` runs it"]
fn mongodb() {
    let description = r#"
install.packages = ["python3-pymongo"]
builds = { program = "mongod", conda = "mongodb", version = "8.0" }
[client]
kind = "mongodb"
settings = { user = "ann", password = "sesame", ca_file = "cert.pem" }
[init]
run = '''
/usr/bin/python3 - <<'END'
import os, pymongo, time
admin = pymongo.MongoClient("127.0.0.1", directConnection=True, tls=True, tlsInsecure=True).admin
admin.command("replSetInitiate", {"_id": "one", "members": [{"_id": 0, "host": "{{ node.addr }}"}]})
while not admin.command("isMaster")["ismaster"]:
    time.sleep(0.1)
admin.command("createUser", "ann", pwd="sesame", roles=["root"])
# A client has died in a transaction, which holds all accounts.
client = pymongo.MongoClient(
    "mongodb://ann:sesame@127.0.0.1", directConnection=True, tls=True, tlsInsecure=True, appname="deposed deposed"
)
client.admin.command("setParameter", transactionLifetimeLimitSeconds=3600)
client.deposed.accounts.create_index("sk")
abandoned = client.start_session()
abandoned.start_transaction()
client.deposed.accounts.insert_many([{"_id": account} for account in range(100)], session=abandoned)
time.sleep(5)
os._exit(0)
END
'''
[primaries]
client = true
[service]
user = "nobody"
ports.client = 27017
ready.port = "client"
start = '''
mkdir -p db && (umask 077 && echo members >key)
exec mongod --replSet one --dbpath db --bind_ip_all --nounixsocket --keyFile key --oplogSize 50 --tlsMode requireTLS \
    --tlsCertificateKeyFile tls.pem --tlsCAFile tls.pem --tlsAllowConnectionsWithoutCertificates
'''"#;
    doctor(
        description,
        &["ok    range-txn", "ok    remove-txn", "ok    replica-txn", "ok    bank-transfer"],
    );
}

/// The client asks for five indexes. The server answers each request in time, but not all of them together.
#[test]
#[ignore = "it needs micromamba, and `.ci/soak` runs it"]
fn a_new_client_of_mongodb_does_not_spend_its_first_operation_on_connecting() {
    let description = r#"
schema = 2
name = "store"
defaults.nodes = 1
install.packages = ["python3-pymongo"]
builds = { program = "mongod", conda = "mongodb", version = "8.0" }
client.kind = "mongodb"
[init]
run = '''
/usr/bin/python3 - <<'END'
import pymongo, time
client = pymongo.MongoClient("127.0.0.1", directConnection=True)
client.admin.command("replSetInitiate", {"_id": "one", "members": [{"_id": 0, "host": "{{ node.addr }}"}]})
while not client.admin.command("isMaster")["ismaster"]:
    time.sleep(0.1)
for name in ["registers", "accounts", "lists0", "lists1", "lists2"]:
    client.deposed[name].create_index("sk")
slow = {"failCommands": ["listIndexes"], "blockConnection": True, "blockTimeMS": 2000}
client.admin.command("configureFailPoint", "failCommand", mode="alwaysOn", data=slow)
END
'''
[service]
user = "nobody"
ports.client = 27017
ready.port = "client"
start = '''
mkdir -p db
exec mongod --replSet one --dbpath db --bind_ip_all --nounixsocket --oplogSize 50 --setParameter enableTestCommands=1
'''"#;
    let sandbox = Sandbox::new();
    sandbox.write("store.toml", description);
    let run = "run store.toml --workload list-append --concurrency 2 --op-timeout 9s";
    sandbox.run(&format!("{run} {}", until_writes(50))).exits(0);
    assert!(!sandbox.history_text().contains("timed out"));
}

#[test]
#[ignore = "it needs micromamba, and `.ci/soak` runs it"]
fn s3() {
    let description = r#"
builds = { program = "minio", conda = "minio-server", version = "2025.01" }
[client]
kind = "s3"
settings = { access_key = "ann", secret_key = "open-sesame", ca_file = "cert.pem" }
[service]
user = "nobody"
ports.client = 9000
ready.client = true
env = { MINIO_ROOT_USER = "ann", MINIO_ROOT_PASSWORD = "open-sesame", MINIO_UPDATE = "off", MINIO_CI_CD = "on" }
start = '''
mkdir -p certs && openssl x509 <tls.pem >certs/public.crt && openssl pkey <tls.pem >certs/private.key
exec minio server --certs-dir certs drive
'''"#;
    doctor(description, &["ok    cas", "ok    set-read"]);
}
