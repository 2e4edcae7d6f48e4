//! Checks of a node's operating system, of the claims on it, and of what runs have left there.

use deposed_agent::ListFaults;
use deposed_agent::claim::{Claimant, ReadClaim};
use deposed_agent::deployment::ListLeftovers;
use deposed_agent::host::{DescribeHost, FindPrograms, MeasureDisks};
use deposed_agent::network::ListInterfaces;
use deposed_core::{Remote, RemoteError};

use super::diagnosis::Diagnosis;
use crate::cluster::claim;

/// The check for active faults and for stores that were not torn down.
pub(super) const LEFTOVERS: &str = "leftovers";
/// The programs that the agent runs for any service.
const TOOLS: [&str; 3] = ["cp", "id", "setpriv"];

pub(super) async fn check(remote: &dyn Remote, claimant: &Claimant) -> Vec<Diagnosis> {
    let checks = async {
        let mut diagnoses = programs(remote).await?;
        diagnoses.push(address(remote).await?);
        diagnoses.push(cgroups(remote).await?);
        diagnoses.push(disk(remote).await?);
        diagnoses.extend(use_by_runs(remote, claimant).await?);
        Ok(diagnoses)
    };
    let failed = |error: RemoteError| {
        vec![Diagnosis::ok(remote.node(), LEFTOVERS, error.to_string()).fail("")]
    };
    checks.await.unwrap_or_else(failed)
}

async fn programs(remote: &dyn Remote) -> Result<Vec<Diagnosis>, RemoteError> {
    let names = TOOLS.iter().chain(&["apt-get"]).map(|&name| name.into()).collect();
    let found = remote.ask(FindPrograms { names }).await?;
    let has = |name: &str| found.iter().any(|program| program == name);
    let missing = Vec::from_iter(TOOLS.into_iter().filter(|tool| !has(tool))).join(", ");
    let node = remote.node();
    let tools = match &*missing {
        "" => Diagnosis::ok(node, "tools", "all present"),
        _ => Diagnosis::ok(node, "tools", format!("not found: {missing}"))
            .fail("install coreutils and util-linux"),
    };
    let packages = if has("apt-get") {
        Diagnosis::ok(node, "packages", "apt")
    } else {
        Diagnosis::ok(node, "packages", "no supported package manager (apt)")
            .warn("install the store's programs yourself before the run")
    };
    Ok(vec![tools, packages])
}

async fn address(remote: &dyn Remote) -> Result<Diagnosis, RemoteError> {
    let node = remote.node();
    let interfaces = remote.ask(ListInterfaces).await?;
    let addresses =
        Vec::from_iter(interfaces.into_iter().flat_map(|interface| interface.addresses));
    if addresses.contains(&node.addr) {
        return Ok(Diagnosis::ok(node, "address", format!("peers use {}", node.addr)));
    }
    let own = Vec::from_iter(addresses.iter().map(ToString::to_string)).join(", ");
    Ok(Diagnosis::ok(node, "address", format!("the node does not have {}", node.addr)).fail(format!(
        "set `addr` to one of its own addresses ({own}), and put a translated one in `ssh_addr` and `client_addr`"
    )))
}

async fn cgroups(remote: &dyn Remote) -> Result<Diagnosis, RemoteError> {
    let found = |message| Diagnosis::ok(remote.node(), "cgroups", message);
    Ok(match remote.ask(DescribeHost).await?.cgroups {
        Some(mount) => found(mount.display().to_string()),
        None => found("none are writable, so faults may miss daemonized processes".into())
            .warn("mount cgroup2 at /sys/fs/cgroup"),
    })
}

async fn disk(remote: &dyn Remote) -> Result<Diagnosis, RemoteError> {
    let disks = remote
        .ask(MeasureDisks { paths: ["/", "/var/lib", "/tmp"].map(Into::into).into() })
        .await?;
    let free_mib = disks.iter().map(|disk| disk.free_bytes >> 20).min().unwrap_or(0);
    let disk = Diagnosis::ok(
        remote.node(),
        "disk",
        format!("at least {free_mib} MiB free in /, /var/lib and /tmp"),
    );
    Ok(match free_mib {
        ..100 => disk.fail("free some space"),
        100..1024 => disk.warn("a long run can write gigabytes of logs and data"),
        _ => disk,
    })
}

/// Reports the claims on the node and, unless a run is at work there, the leftovers.
async fn use_by_runs(
    remote: &dyn Remote,
    claimant: &Claimant,
) -> Result<Vec<Diagnosis>, RemoteError> {
    let node = remote.node();
    let claims = remote.ask(ReadClaim).await?;
    let described = Diagnosis::ok(node, "claim", claim::describe(&claims));
    if !claims.clone().against(claimant).is_empty() {
        return Ok(vec![described.fail("wait for that, or ask that person")]);
    }
    let claim = if claims.is_empty() { Diagnosis::ok(node, "claim", "none") } else { described };
    let faults = remote.ask(ListFaults).await?.join(", ");
    let stores = remote.ask(ListLeftovers).await?;
    let stores = Vec::from_iter(stores.iter().map(|store| store.deployment.system())).join(", ");
    let advice = "run `deposed heal` on this cluster";
    let found = |message| Diagnosis::ok(node, LEFTOVERS, message);
    let leftovers = match (&*faults, &*stores) {
        ("", "") => found("none".to_owned()),
        ("", _) => found(format!("a run that was killed or kept has left {stores}")).warn(advice),
        _ => found(format!("active faults: {faults}")).fail(advice),
    };
    Ok(vec![claim, leftovers])
}
