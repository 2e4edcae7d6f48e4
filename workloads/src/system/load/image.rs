//! Placing the services of one node in their images.

use std::collections::BTreeMap;
use std::path::Path;

use deposed_core::{ImageMount, Service, ServiceImage, SystemSource};

use super::options::SystemOptions;
use super::template::Renderer;
use crate::system::node_config::NodeFile;
use crate::system::schema::{ImageData, SystemFile, Template, locate};
use crate::system::spanned::Spanned;
use crate::system::{ImageReference, LoadError};

/// The images that the services of a description name.
#[derive(Debug, Default)]
pub struct DeclaredImages {
    /// The image under test, which another build replaces: that of the first service that names one,
    /// auxiliary services last.
    pub store: Option<ImageReference>,
    /// The image of each service and step of `[init]` that names another, by its name.
    pub others: BTreeMap<String, ImageReference>,
}

/// Returns the images that the services of a description name.
///
/// # Errors
/// [`LoadError::Invalid`] if the description or a reference is malformed.
pub fn declared_images(source: &SystemSource) -> Result<DeclaredImages, LoadError> {
    let file = SystemFile::parse(source)?;
    let mut declared = DeclaredImages::default();
    let mut sections = file.services();
    sections.sort_by_key(|(.., section)| section.auxiliary);
    let parse = |field: &str, image: &Spanned<String>| {
        let base = source.dir.as_deref().unwrap_or(".".as_ref());
        ImageReference::parse(image, base).map_err(|error| {
            let message = format!("{field}.image: {error}");
            LoadError::Invalid(vec![locate(source, image.span().start, &message)])
        })
    };
    for (name, field, section) in sections {
        let Some(image) = &section.image else { continue };
        let reference = parse(&field, image)?;
        if *declared.store.get_or_insert(reference.clone()) != reference {
            declared.others.insert(name.into(), reference);
        }
    }
    for (position, section) in file.init.iter().enumerate() {
        let Some(image) = &section.image else { continue };
        let reference = parse("init", image)?;
        if declared.store.as_ref() != Some(&reference) {
            declared.others.insert(super::init::name(position), reference);
        }
    }
    Ok(declared)
}

/// Checks that a description can take an image other than its own.
///
/// # Errors
/// [`LoadError::Unavailable`] if none of its commands would enter the image.
pub fn check_takes_image(source: &SystemSource) -> Result<(), LoadError> {
    if declared_images(source)?.store.is_some() || SystemFile::parse(source)?.builds.is_some() {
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

/// Moves a file of a service with an `image` to a directory of deposed's, since its path `to` is meant
/// for the image, and the node may have a file of its own there. The service's data and log directories
/// are the same on both sides.
pub(super) fn stage(file: &mut NodeFile, to: &Template, service: &Service, r: &mut Renderer<'_>) {
    refuse_parent_steps(&file.path, "files.to", to, r);
    if !service.data.iter().chain([&service.log_dir]).any(|dir| is_below(&file.path, dir)) {
        let staged = service.staged_file(&file.path);
        file.in_image = Some(std::mem::replace(&mut file.path, staged));
    }
}

/// Reports a path of an image that would lead out of the node's directory to which it is appended.
fn refuse_parent_steps<T>(path: &str, field: &str, at: &Spanned<T>, r: &mut Renderer<'_>) {
    if path.split('/').any(|name| name == "..") {
        r.error(field, at, format!("write `{path}` without `..`"));
    }
}

/// Moves services into their builds, if those are images: the services that name an `image` or, if
/// none does, all that are not auxiliary. Their `logs` then refer to the node's side of the mounts.
pub(super) fn place(
    file: &SystemFile,
    options: &SystemOptions,
    services: &mut [Service],
    files: &mut [NodeFile],
    r: &mut Renderer<'_>,
) {
    let sections = file.services();
    let is_declared = sections.iter().any(|(.., section)| section.image.is_some());
    let directories: Vec<String> = (services.iter())
        .flat_map(|service| service.data.iter().chain([&service.log_dir]).cloned())
        .collect();
    let is_in_a_directory = |path: &str| directories.iter().any(|dir| is_below(path, dir));
    for service in services {
        let Some((_, field, at)) = sections.iter().find(|(name, ..)| *name == service.name) else {
            continue;
        };
        let section = at.get_ref();
        let volumes = section.image_data.as_ref().map_or_else(Vec::new, |declared| {
            volumes(declared, service.data.as_deref(), &format!("{field}.image_data"), r)
        });
        let runs_in_it = if is_declared { section.image.is_some() } else { !section.auxiliary };
        let build = options.build_of(&service.name).filter(|build| build.image.is_some());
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
        for file in files.iter().filter(|file| !is_in_a_directory(&file.path)) {
            match &file.in_image {
                None => mounts.push(same(&file.path)),
                Some(target) if file.service.as_ref() == Some(&service.name) => {
                    mounts.push(ImageMount { source: file.path.clone(), target: target.clone() });
                }
                Some(_) => {}
            }
        }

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
        refuse_parent_steps(&target, field, declared, r);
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
