//! The container image of a plan.

use deposed_core::plan::SystemPlan;
use deposed_core::{StoreBuild, SystemSource};
use deposed_lab::packages::{self, Install, Requirement};
use deposed_workloads::{
    ImageReference, LoadError, check_takes_image, declared_images, pull_image,
};

use crate::Failure;

/// Returns the image that a plan tests: the user's choice, or else the description's.
pub(super) fn selected_image(
    system: &SystemPlan,
    source: &SystemSource,
) -> Result<Option<ImageReference>, LoadError> {
    if system.version.is_some() || system.path.is_some() {
        return Ok(None);
    }
    let Some(image) = &system.image else { return Ok(declared_images(source)?.store) };
    check_takes_image(source)?;
    ImageReference::parse(image, ".".as_ref()).map(Some)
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
    packages::ensure(&[Requirement::new("skopeo", "skopeo")], install, notice)
        .map_err(Failure::infrastructure)?;
    let earlier = earlier.filter(|build| build.image == Some(reference.to_string()));
    pull_image(reference, earlier.map(|build| &*build.sha256), notice)
        .map_err(Failure::infrastructure)
}
