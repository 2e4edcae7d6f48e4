//! Unpacking an image on a node.
//!
//! Its directory there holds the file system in `root`, the agent with its `container.json`, perhaps
//! a `stop-signal`, and in `bin` the wrappers through which commands start the image's programs.

use std::fs::File;
use std::path::Path;

use deposed_agent::image::{Container, ContainerService, Mount, PrepareImage, UnpackLayer};
use deposed_agent::store_build::{BUILDS_DIR, FindLayer};
use deposed_core::{ImageMount, NodeState, Remote, Service, StoreBuild, SystemError};

use super::manifest::{Image, ImageConfig};

/// Returns the directory on a node in which the layers of an image stay for later runs. Each run unpacks
/// them anew, because a store may write anywhere in its image.
pub(in crate::system) fn layers_dir(build: &StoreBuild) -> String {
    format!("{BUILDS_DIR}/layers-{:.16}", build.sha256)
}

/// Unpacks an image on a node for those of `services` that run in it. Commands then find the
/// `programs` of the image by name; the first must exist there, and the others may.
pub(in crate::system) async fn deploy(
    build: &StoreBuild,
    programs: &[String],
    services: &[Service],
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
    for layer in &image.layers {
        let (sha256, file) = layer.file(&build.dir);
        unpack(build, sha256, &file, remote).await?;
    }

    let mut volumes = Vec::new();
    let mut log_directories = Vec::new();
    for service in &services {
        for mount in service.image.iter().flat_map(|image| &image.mounts) {
            // Like all that is there before the first start, a volume returns after a wipe.
            let is_part_of = |data| mount.source == format!("{data}{}", mount.target);
            if service.data.as_ref().is_some_and(is_part_of) {
                volumes.push(mount.source.clone().into());
            }
            if mount.source == service.image_log_dir(&mount.target) {
                log_directories.push(for_agent(mount));
            }
        }
    }
    let preparation = PrepareImage {
        dir: dir.into(),
        stop_signal: stop_signal(&image.config.stop_signal).map(Into::into),
        container: container(image.config, &services),
        programs: programs.to_vec(),
        volumes,
        log_directories,
    };
    Ok(remote.ask(preparation).await?)
}

/// Applies the layer in the controller's `file`, which is uploaded unless the node has an intact copy.
async fn unpack(
    build: &StoreBuild,
    sha256: &str,
    file: &Path,
    remote: &dyn Remote,
) -> Result<(), SystemError> {
    let copy = format!("{}/{sha256}", layers_dir(build));
    let request = || UnpackLayer {
        dir: build.node_dir.clone().into(),
        file: copy.clone().into(),
        sha256: sha256.into(),
    };
    if remote.ask(FindLayer { file: copy.clone().into() }).await? && remote.ask(request()).await? {
        return Ok(());
    }
    let unreadable =
        |error| SystemError::refused(remote, format!("read {}: {error}", file.display()));
    remote.upload_from(&mut File::open(file).map_err(unreadable)?, &copy, 0o600).await?;
    if remote.ask(request()).await? {
        return Ok(());
    }
    let reason = format!(
        "the layer sha256:{sha256:.12} is damaged: delete {} and try again",
        build.dir.display()
    );
    Err(SystemError::refused(remote, reason))
}

/// Returns an image's `STOPSIGNAL` as `kill` names it, unless it is the usual one or malformed.
fn stop_signal(configured: &str) -> Option<&str> {
    let signal = configured.trim_start_matches("SIG");
    let is_plain = signal.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    (is_plain && !["", "TERM", "15"].contains(&signal)).then_some(signal)
}

fn container(config: ImageConfig, services: &[&Service]) -> Container {
    let describe = |service: &&Service| {
        let image = service.image.as_ref()?;
        Some(ContainerService {
            marker: service.run_directory()?,
            user: image.user.clone(),
            data: service.data.as_ref().map(Into::into),
            variables: image.variables.clone(),
            mounts: image.mounts.iter().map(for_agent).collect(),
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

fn for_agent(ImageMount { source, target }: &ImageMount) -> Mount {
    Mount { source: source.into(), target: target.into() }
}
