//! Checks of a node's operating system: privileges, tools, addresses, cgroups and disk.

use deposed_core::{Command, Node, NodeState, Remote};

use super::diagnosis::Diagnosis;

/// The check for active faults, for stores that were not torn down, and for another run's lock.
pub(super) const LEFTOVERS: &str = "leftovers";

/// Prints one `KEY VALUE` fact per line.
const SCRIPT: &str = r#"
echo "uid $(id -u)"
for tool in setsid flock awk find ip ss; do command -v $tool >/dev/null || echo "missing $tool"; done
command -v apt-get >/dev/null && echo "packages apt"
ip -o addr | awk '{ sub("/.*", "", $4); print "address", $4 }'
awk '$4 ~ /^rw/ && ($3 == "cgroup2" || $3 == "cgroup" && $4 ~ /pids/) { print "cgroups", $2 }' /proc/mounts
df -Pm / /var/lib /tmp | awk 'NR > 1 { print "free", $4 }'
for record in /run/deposed/faults/*.json /var/lib/deposed-agent/faults/*.json; do
    [ -e "$record" ] && echo "fault $(basename "$record" .json)"
done
read -r run expiry </run/deposed/claim && [ "$(cut -d. -f1 /proc/uptime)" -lt "$expiry" ] && echo "run $run"
true"#;

pub(super) async fn check(remote: &dyn Remote) -> Vec<Diagnosis> {
    match remote.run(Command::new(SCRIPT).idempotent()).await {
        Ok(facts) => {
            let stores = NodeState::leftovers(remote).await.unwrap_or_default();
            evaluate(remote.node(), &facts, &stores)
        }
        // Whether another run is using the node is then unknown as well.
        Err(error) => {
            vec![Diagnosis::ok(remote.node(), LEFTOVERS, error.to_string()).fail("")]
        }
    }
}

fn evaluate(node: &Node, facts: &str, stores: &[NodeState]) -> Vec<Diagnosis> {
    let values =
        |key| facts.lines().filter_map(move |line| line.strip_prefix(key)?.strip_prefix(' '));
    let list = |key| values(key).collect::<Vec<_>>().join(", ");
    let diagnosis = |check, message: &str| Diagnosis::ok(node, check, message);
    let free_mib: u64 = values("free").filter_map(|mib| mib.parse().ok()).min().unwrap_or(0);
    let disk = diagnosis("disk", &format!("at least {free_mib} MiB free in /, /var/lib and /tmp"));
    vec![
        match &*list("uid") {
            "0" => diagnosis("root", "commands run as root"),
            uid => diagnosis("root", &format!("commands run as uid {uid}"))
                .fail("log in as root, or allow the user to use sudo"),
        },
        match &*list("missing") {
            "" => diagnosis("tools", "all present"),
            missing => diagnosis("tools", &format!("not found: {missing}"))
                .fail("install util-linux, findutils, iproute2 and an awk"),
        },
        match values("address").any(|addr| addr.parse() == Ok(node.addr)) {
            true => diagnosis("address", &format!("peers use {}", node.addr)),
            false => diagnosis("address", &format!("the node does not have {}", node.addr)).fail(
                format!(
                    "set `addr` to one of its own addresses ({}), and put a translated one in \
                 `ssh_addr` and `client_addr`",
                    list("address")
                ),
            ),
        },
        match &*list("packages") {
            "" => diagnosis("packages", "no supported package manager (apt)")
                .warn("install the store's programs yourself before the run"),
            manager => diagnosis("packages", manager),
        },
        match &*list("cgroups") {
            "" => {
                diagnosis("cgroups", "none are writable, so faults may miss daemonized processes")
                    .warn("mount cgroup2 at /sys/fs/cgroup")
            }
            mounts => diagnosis("cgroups", mounts),
        },
        match free_mib {
            ..100 => disk.fail("free some space"),
            100..1024 => disk.warn("a long run can write gigabytes of logs and data"),
            _ => disk,
        },
        match (&*list("run"), &*list("fault")) {
            ("", "") if stores.is_empty() => diagnosis(LEFTOVERS, "none"),
            ("", "") => {
                let names = Vec::from_iter(stores.iter().map(NodeState::system)).join(", ");
                diagnosis(LEFTOVERS, &format!("a run that was killed or kept has left {names}"))
                    .warn("run `deposed heal` on this cluster")
            }
            ("", faults) => diagnosis(LEFTOVERS, &format!("active faults: {faults}"))
                .fail("run `deposed heal` on this cluster"),
            (run, _) => diagnosis(LEFTOVERS, &format!("run {run} is using the node"))
                .fail("wait for it to finish; a killed run's lock expires within 20 s"),
        },
    ]
}
