//! The build of the store that a plan selects.

use deposed_core::plan::SystemPlan;
use deposed_core::{BuildChoice, StoreBuild, SystemSource};
use deposed_lab::packages::{self, Install, Package};
use deposed_workloads::{
    ImageReference, LoadError, check_takes_image, declared_images, default_version, pull_image,
};

use crate::Failure;

/// Returns the build that a plan tests: the user's choice, or else the description's.
pub(super) fn selected_build(
    system: &SystemPlan,
    source: &SystemSource,
) -> Result<Option<BuildChoice>, LoadError> {
    if let Some(path) = &system.path {
        return Ok(Some(BuildChoice::Path(path.clone())));
    }
    if let Some(version) = &system.version {
        return Ok(Some(BuildChoice::Version(version.clone())));
    }
    let image = match &system.image {
        Some(image) => {
            check_takes_image(source)?;
            Some(ImageReference::parse(image, ".".as_ref())?)
        }
        None => declared_images(source)?.store,
    };
    let image = image.map(|image| BuildChoice::Image(image.to_string()));
    Ok(image.or_else(|| default_version(source).map(BuildChoice::Version)))
}

/// Pulls an image, after installing skopeo if it is missing. If `earlier` is a build from the same
/// reference, its digest is pulled, so that a repeated run tests the same image.
pub(crate) fn fetch_image(
    reference: &ImageReference,
    earlier: Option<&StoreBuild>,
    may_install: bool,
    notice: &mut dyn FnMut(&str),
) -> Result<StoreBuild, Failure> {
    let install = if may_install { Install::Yes } else { Install::No };
    packages::ensure(&[Package::providing("skopeo", "skopeo")], install, notice)
        .map_err(Failure::infrastructure)?;
    let earlier = earlier.filter(|build| build.image == Some(reference.to_string()));
    pull_image(reference, earlier.map(|build| &*build.sha256), notice)
        .map_err(Failure::infrastructure)
}
