//! A store whose behaviour a test controls.
//!
//! Each key is one locked file on the controller, which is correct by construction. The service does
//! nothing, so a test can introduce exactly one defect.

use std::fs;

use crate::sandbox::Sandbox;

pub(crate) const CLIENT: &str = r#"
use JSON::PP; use Fcntl ':flock'; $| = 1;
$hello = decode_json(scalar <STDIN>);
print qq({"hello":1,"supports":["read","write","cas"]}\n);
while (<STDIN>) {
    $op = decode_json($_); ($key, $value) = @{$op->{value}};
    $reply = {id => $op->{id}, type => 'ok'};
    $path = "key-$hello->{settings}{run}-$key";
    open my $file, '+>>', $path; flock $file, LOCK_EX; seek $file, 0, 0;
    $current = (<$file>)[-1]; $current += 0 if defined $current;
    if ($op->{f} eq 'read') { $reply->{value} = [$key, $current] }
    elsif ($op->{f} eq 'write') { print $file "$value\n" }
    elsif ($current eq $value->[0]) { print $file "$value->[1]\n" }
    else { @$reply{'type', 'error'} = ('fail', 'precondition') }
    close $file;
    DEFECT;
    print encode_json($reply), "\n";
}"#;

/// The service is ready only once it has got past its defect, so one that exits there never is.
pub(crate) const SYSTEM: &str = r#"schema = 2
name = "toy"
supports = ["read", "write", "cas"]
options.password = { about = "password", default = "" }
defaults.nodes = 1
version = "echo 1.0 {{ options.password }}"
logs.crash = ["^panic:"]
[service]
start = '''ready() { echo $$ >/run/toy.pid; }; DEFECT; ready; exec sleep 600'''
ready = { run = "test -e /proc/$(cat /run/toy.pid)/exe", within = "60s" }
data = "/var/lib/deposed/toy"
[client]
run = ["perl", "client.pl"]
settings = { password = "{{ options.password }}", run = "{{ run_id }}" }
"#;

/// The defect that loses every write at once.
pub(crate) const FORGETS_WRITES: &str = "unlink $path";

/// Writes an empty store into `toy/`, with shell code to run at each start and Perl to run before each reply.
pub(crate) fn write_store(sandbox: &Sandbox, at_start: &str, before_reply: &str) {
    let dir = sandbox.dir.path().join("toy");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir(dir).unwrap();
    sandbox.write("toy/client.pl", &CLIENT.replace("DEFECT", before_reply));
    sandbox.write("toy/system.toml", &SYSTEM.replace("DEFECT", at_start));
}
