//! Placing the services of one node in the image that is being tested.

use std::path::Path;

use deposed_core::{ImageMount, Service, ServiceImage, StoreBuild, SystemSource};

use super::template::Renderer;
use crate::system::described::NodeFile;
use crate::system::schema::{ImageData, SystemFile, locate};
use crate::system::spanned::Spanned;
use crate::system::{ImageReference, LoadError};

/// Returns the image that the services of a description name.
///
/// # Errors
/// [`LoadError::Invalid`] if the description or the reference is malformed, or if there are several.
pub fn declared_image(source: &SystemSource) -> Result<Option<ImageReference>, LoadError> {
    let mut declared = None;
    for (_, field, section) in SystemFile::parse(source)?.services() {
        let Some(image) = &section.get_ref().image else { continue };
        let invalid = |reason: String| {
            let message = format!("{field}.image: {reason}");
            LoadError::Invalid(vec![locate(source, image.span().start, &message)])
        };
        let base = source.dir.as_deref().unwrap_or(".".as_ref());
        let reference = ImageReference::parse(image.get_ref(), base);
        let reference = reference.map_err(|error| invalid(error.to_string()))?;
        if *declared.get_or_insert(reference.clone()) != reference {
            return Err(invalid("all services that have an `image` must name the same".into()));
        }
    }
    Ok(declared)
}

/// Checks that a description can take an image other than its own.
///
/// # Errors
/// [`LoadError::Unavailable`] if none of its commands would enter the image.
pub fn check_takes_image(source: &SystemSource) -> Result<(), LoadError> {
    if declared_image(source)?.is_some() || SystemFile::parse(source)?.builds.is_some() {
        return Ok(());
    }
    Err(LoadError::Unavailable(format!(
        "{}: to run from an image, a service needs an `image`, or [builds] must name the `program`",
        source.label
    )))
}

/// Lists the programs that commands take from an image by name: that of `[builds]`, and those in
/// `install.packages` whose package a build replaces.
pub(super) fn programs(file: &SystemFile) -> Vec<String> {
    let Some(builds) = &file.builds else { return Vec::new() };
    let replaced = file.install.packages.iter().filter(|one| builds.debian.contains(&one.name));
    let others = replaced.filter_map(|package| package.program.clone());
    let others = others.filter(|program| *program != builds.program && !program.contains('/'));
    [builds.program.clone()].into_iter().chain(others).collect()
}

/// Moves services into the image, if `build` is one: those that name an `image` or, if none does,
/// all that are not auxiliary. Their `logs` then refer to the node's side of the mounts.
pub(super) fn place(
    file: &SystemFile,
    build: Option<&StoreBuild>,
    services: &mut [Service],
    files: &mut [NodeFile],
    r: &mut Renderer<'_>,
) {
    let sections = file.services();
    let is_declared = sections.iter().any(|(.., section)| section.get_ref().image.is_some());
    let directories: Vec<String> = (services.iter())
        .flat_map(|service| service.data.iter().chain([&service.log_dir]).cloned())
        .collect();
    let is_in_a_directory = |path: &str| directories.iter().any(|dir| is_below(path, dir));
    let build = build.filter(|build| build.image.is_some());
    for service in services {
        let Some((_, field, at)) = sections.iter().find(|(name, ..)| *name == service.name) else {
            continue;
        };
        let section = at.get_ref();
        let volumes = section.image_data.as_ref().map_or_else(Vec::new, |declared| {
            volumes(declared, service.data.as_deref(), &format!("{field}.image_data"), r)
        });
        let runs_in_it = if is_declared { section.image.is_some() } else { !section.auxiliary };
        let Some(build) = build.filter(|_| runs_in_it) else { continue };

        if !service.capabilities.is_empty() {
            r.error(field, at, "a service in an image cannot have `capabilities`; run it as root");
        }

        let same = |path: &String| ImageMount { source: path.clone(), target: path.clone() };
        let mut mounts = Vec::from_iter(service.data.iter().chain([&service.log_dir]).map(same));
        let mut logs = std::mem::take(&mut service.logs);
        for pattern in logs.iter_mut().filter(|pattern| !is_in_a_directory(pattern)) {
            let mount = volumes.iter().find(|volume| is_below(pattern, &volume.target)).cloned();
            let mount = mount.unwrap_or_else(|| {
                let target = fixed_directory(pattern).to_owned();
                ImageMount { source: service.image_log_dir(&target), target }
            });
            let Ok(rest) = Path::new(pattern).strip_prefix(&mount.target) else {
                r.error("logs", at, format!("in an image, `{pattern}` needs a fixed directory"));
                continue;
            };
            *pattern = format!("{}/{}", mount.source, rest.display());
            mounts.push(mount);
        }
        service.logs = logs;
        mounts.extend(volumes);
        let paths = files.iter().map(|file| &file.path);
        mounts.extend(paths.filter(|path| !is_in_a_directory(path)).map(same));

        // The user is known only once the image is unpacked.
        let own = files.iter_mut().filter(|file| file.service.as_ref() == Some(&service.name));
        let own_files = own.map(|file| {
            file.owner = None;
            file.path.clone()
        });
        service.image = Some(ServiceImage {
            dir: build.node_dir.clone(),
            own_files: own_files.collect(),
            user: service.user.take(),
            variables: section.env.keys().cloned().collect(),
            mounts,
        });
    }
}

/// Returns the mounts that put an image's data into the data directory. Each of several volumes is
/// kept there under its own path.
fn volumes(
    declared: &Spanned<ImageData>,
    data: Option<&str>,
    field: &str,
    r: &mut Renderer<'_>,
) -> Vec<ImageMount> {
    let (paths, is_whole) = match declared.get_ref() {
        ImageData::Whole(path) => (std::slice::from_ref(path), true),
        ImageData::Parts(paths) => (&paths[..], false),
    };
    let mount = |path: &String| {
        let target = r.path(field, &Spanned::new(declared.span(), path.clone()));
        if target.split('/').any(|name| name == "..") {
            r.error(field, declared, format!("write `{target}` without `..`"));
        }
        let source = format!("{}{}", data?, if is_whole { "" } else { &target });
        Some(ImageMount { source, target })
    };
    paths.iter().filter_map(mount).collect()
}

fn is_below(path: &str, dir: &str) -> bool {
    Path::new(path).starts_with(dir)
}

/// Returns the directory that holds all matches of a glob pattern, or `.` if that is the root.
fn fixed_directory(pattern: &str) -> &str {
    let fixed = &pattern[..pattern.find(['*', '?', '[']).unwrap_or(pattern.len())];
    fixed.rsplit_once('/').map(|(dir, _)| dir).filter(|dir| !dir.is_empty()).unwrap_or(".")
}
