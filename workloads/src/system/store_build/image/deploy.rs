//! Unpacking an image on a node.
//!
//! Its directory there holds the file system in `root`, the agent with its `container.json`, perhaps
//! a `stop-signal`, and in `bin` the wrappers through which commands start the image's programs.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use deposed_agent::image::{Container, ContainerService, Mount};
use deposed_core::{Command, NodeState, Remote, Service, StoreBuild, SystemError, quote, run_step};
use tokio::io::AsyncReadExt;

use super::manifest::{Image, ImageConfig};

/// The time limit for one layer, which may have gigabytes.
const UNPACK_TIMEOUT: Duration = Duration::from_secs(900);
/// The most that is held in memory for each node.
const PART_BYTES: u64 = 32 << 20;

/// The executable of deposed's node agent, which unpacks and enters images.
#[derive(Clone, Copy, Default)]
pub struct AgentProgram(pub &'static [u8]);

impl fmt::Debug for AgentProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AgentProgram({} bytes)", self.0.len())
    }
}

/// Unpacks an image on a node for those of `services` that run in it. Commands then find the
/// `programs` of the image by name; the first must exist there, and the others may.
pub(in crate::system) async fn deploy(
    build: &StoreBuild,
    programs: &[String],
    services: &[Service],
    agent: AgentProgram,
    state: &NodeState,
    remote: &dyn Remote,
) -> Result<(), SystemError> {
    let dir = &build.node_dir;
    let services: Vec<&Service> = (services.iter().flat_map(Service::builds))
        .filter(|service| service.image.as_ref().is_some_and(|image| image.dir == *dir))
        .collect();
    let image = Image::read(&build.dir);
    let image = image.map_err(|error| SystemError::refused(remote, error.to_string()))?;

    state.create_directory(remote, dir).await?;
    // The node's other users must not reach the image's set-user-ID programs.
    let machine = step(remote, "protect the image", dir, "chmod 700 . && uname -m").await?;
    let own = std::env::consts::ARCH;
    if machine != own {
        let reason = format!("this is an {machine} machine, but the image was pulled for {own}");
        return Err(SystemError::refused(remote, reason));
    }
    // A copy of its own, so that a service can restart after a newer deposed has replaced the agent.
    remote.upload(agent.0, &format!("{dir}/agent"), 0o700).await?;
    for layer in &image.layers {
        let (sha256, file) = layer.file(&build.dir);
        upload_in_parts(&file, dir, remote).await?;
        let damaged = format!("it is damaged: delete {} and try again", build.dir.display());
        let script = format!(
            "[ \"$(cat layer.* | sha256sum)\" = '{sha256}  -' ] || {{ echo {} >&2; exit 1; }}\n\
             cat layer.* | ./agent image . unpack && rm layer.*",
            quote(&damaged)
        );
        step(remote, &format!("unpack layer sha256:{sha256:.12}"), dir, &script).await?;
    }

    if let Some(signal) = stop_signal(&image.config.stop_signal) {
        remote.upload(signal.as_bytes(), &format!("{dir}/stop-signal"), 0o600).await?;
    }
    let container = serde_json::json!(container(image.config, &services)).to_string();
    remote.upload(container.as_bytes(), &format!("{dir}/container.json"), 0o600).await?;
    let script = wrappers(dir, programs)
        + &volume_directories(&services)
        + &log_directories(&services)
        + "sync -f .";
    step(remote, "prepare the image", dir, &script).await.map(drop)
}

/// Returns an image's `STOPSIGNAL` as `kill` names it, unless it is the usual one or malformed.
fn stop_signal(configured: &str) -> Option<&str> {
    let signal = configured.trim_start_matches("SIG");
    let is_plain = signal.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    (is_plain && !["", "TERM", "15"].contains(&signal)).then_some(signal)
}

async fn step(
    remote: &dyn Remote,
    name: &str,
    dir: &str,
    script: &str,
) -> Result<String, SystemError> {
    let script = format!("cd {} || exit\n{script}", quote(dir));
    run_step(remote, name, Command::new(script).deadline(UNPACK_TIMEOUT)).await
}

/// Copies a file to `layer.000000`, `layer.000001` and so on in `dir`.
async fn upload_in_parts(path: &Path, dir: &str, remote: &dyn Remote) -> Result<(), SystemError> {
    let unreadable = |error: std::io::Error| {
        SystemError::refused(remote, format!("read {}: {error}", path.display()))
    };
    let mut file = tokio::fs::File::open(path).await.map_err(unreadable)?;
    for number in 0_u32.. {
        let mut part = Vec::new();
        (&mut file).take(PART_BYTES).read_to_end(&mut part).await.map_err(unreadable)?;
        remote.upload(&part, &format!("{dir}/layer.{number:06}"), 0o600).await?;
        if (part.len() as u64) < PART_BYTES {
            break;
        }
    }
    Ok(())
}

fn container(config: ImageConfig, services: &[&Service]) -> Container {
    let describe = |service: &&Service| {
        let image = service.image.as_ref()?;
        let mounts = image.mounts.iter().cloned();
        Some(ContainerService {
            marker: service.run_directory()?,
            user: image.user.clone(),
            data: service.data.as_ref().map(Into::into),
            variables: image.variables.clone(),
            mounts: mounts
                .map(|mount| Mount { source: mount.source.into(), target: mount.target.into() })
                .collect(),
        })
    };
    Container {
        entrypoint: config.entrypoint,
        command: config.cmd,
        env: config.env,
        user: config.user,
        workdir: config.working_dir,
        volumes: config.volumes,
        services: services.iter().filter_map(describe).collect(),
    }
}

/// The script that writes the wrappers.
fn wrappers(dir: &str, programs: &[String]) -> String {
    let agent = format!("{} image {}", quote(&format!("{dir}/agent")), quote(dir));
    let write = |name: &str, arguments: &str| {
        let text = quote(&format!("#!/bin/sh\nexec {agent} {arguments} \"$@\""));
        format!("printf '%s\\n' {text} >bin/{name} && chmod 755 bin/{name} || exit")
    };
    let mut lines = vec![
        "mkdir bin || exit".to_owned(),
        write("deposed_entrypoint", "entrypoint"),
        write("deposed_image", "run"),
    ];
    for (index, program) in programs.iter().enumerate() {
        let (name, missing) = (quote(program), format!("the image has no `{program}` in its PATH"));
        let otherwise = format!("echo {} >&2; exit 1", quote(&missing));
        lines.push(format!(
            "if {agent} has {name}; then {}; else {}; fi",
            write(&name, &format!("program {name}")),
            if index == 0 { &otherwise } else { ":" }
        ));
    }
    lines.join("\n") + "\n"
}

/// The script that creates the parts of data directories that are mounted on their own. Like all that
/// is there before the first start, they return after a wipe.
fn volume_directories(services: &[&Service]) -> String {
    let mut script = String::new();
    for service in services {
        let Some(data) = &service.data else { continue };
        let mounts = service.image.iter().flat_map(|image| &image.mounts);
        for mount in mounts.filter(|mount| mount.source == format!("{data}{}", mount.target)) {
            script += &format!("mkdir -p {} || exit\n", quote(&mount.source));
        }
    }
    script
}

/// The script that creates the directories which replace the image's own log directories. Any user
/// can write to them, because an entry point that starts as root may switch to any.
fn log_directories(services: &[&Service]) -> String {
    let mut script = String::new();
    for service in services {
        let mounts = service.image.iter().flat_map(|image| &image.mounts);
        for mount in mounts.filter(|mount| mount.source == service.image_log_dir(&mount.target)) {
            let hidden = format!(
                "`logs` would hide the programs in the image's {}: have the store write its logs \
                 to a directory of their own",
                mount.target
            );
            script += &format!(
                "! find {} -type f -perm /111 -size +0 2>/dev/null | grep -q . || \
                 {{ echo {} >&2; exit 1; }}\nmkdir -p {2} && chmod 1777 {2} || exit\n",
                quote(&format!("root{}", mount.target)),
                quote(&hidden),
                quote(&mount.source)
            );
        }
    }
    script
}
