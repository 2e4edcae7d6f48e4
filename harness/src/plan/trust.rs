//! Consent to the commands that a stored plan brings with it.
//!
//! A plan can carry a `system.toml` and name a build of the store, and both run as root. Whatever a
//! user has run is remembered in their cache directory, so only a plan from elsewhere needs consent.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use deposed_core::plan::Plan;
use sha2::{Digest, Sha256};

use crate::{Failure, Registry};

/// A part of a plan that decides which commands run, and does not come from this program.
#[derive(PartialEq)]
struct Code {
    /// The part in a message.
    name: String,
    /// The text by which it is remembered.
    identity: String,
}

/// Fails if `plan` would run commands that come from `stored`, a plan that was read from a file, and
/// that this user has never run.
///
/// # Errors
/// A usage error that names those parts and the flag that allows them.
pub fn ensure_trusted(stored: &Plan, plan: &Plan, registry: &Registry) -> Result<(), Failure> {
    let kept = code(plan, registry);
    let mut unknown = code(stored, registry);
    unknown.retain(|part| kept.contains(part) && !marker(part).is_some_and(|path| path.exists()));
    if unknown.is_empty() {
        return Ok(());
    }
    let names: Vec<_> = unknown.iter().map(|part| &*part.name).collect();
    Err(Failure::usage(anyhow!(
        "the plan was written elsewhere, and would run commands as root from {}: see them with \
         --dry-run, and allow them with --trust-plan",
        names.join(" and ")
    )))
}

/// Remembers that the user has chosen to run a plan.
pub(crate) fn remember(plan: &Plan, registry: &Registry) {
    let mut parts = code(plan, registry);
    // The copy in the plan is used once the file is gone.
    parts.extend(copy(plan).filter(|_| !registry.systems.contains_key(&plan.system.locator)));
    parts.iter().for_each(mark);
}

fn mark(code: &Code) {
    let Some(path) = marker(code) else { return };
    // If this fails, the user is asked for consent later.
    let _ = path.parent().map(fs::create_dir_all);
    let _ = fs::write(path, "");
}

fn at(kind: &str, path: &Path) -> Code {
    let path = std::path::absolute(path).unwrap_or(path.into());
    let name = format!("the {kind} {path:?}");
    Code { identity: name.clone(), name }
}

fn image(reference: &str) -> Code {
    let name = format!("the image {reference:?}");
    Code { identity: name.clone(), name }
}

fn code(plan: &Plan, registry: &Registry) -> Vec<Code> {
    let system = &plan.system;
    let description = match registry.system(&system.locator) {
        Ok(_) if registry.systems.contains_key(&system.locator) => None,
        Ok(_) => Some(at("system", system.locator.as_ref())),
        Err(_) => copy(plan),
    };
    // Options are quoted for the shell, but not for the store's configuration files.
    let is_plain = |c: char| c.is_alphanumeric() || "_-.,:/+=%[]".contains(c);
    let options = system.set.iter().filter(|(_, value)| !value.chars().all(is_plain));
    let options = options.map(|(name, value)| Code {
        name: format!("the option {}={value:?}", name.escape_debug()),
        identity: format!("option {name}={value}"),
    });
    description
        .into_iter()
        .chain(system.path.iter().map(|dir| at("build", dir)))
        .chain(system.upgrade.iter().filter_map(|upgrade| Some(at("build", upgrade.to.path()?))))
        .chain(system.image.iter().map(|reference| image(reference)))
        .chain(system.upgrade.iter().filter_map(|upgrade| upgrade.to.image().map(image)))
        .chain(options)
        .collect()
}

fn copy(plan: &Plan) -> Option<Code> {
    let source = plan.system.source.as_ref()?;
    let identity = format!("copy {:?} {}", source.dir, source.text);
    Some(Code { name: "the system.toml that it contains".into(), identity })
}

/// The file whose existence records the consent.
fn marker(code: &Code) -> Option<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
    let digest = Sha256::digest(&code.identity);
    let name: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(cache.join("deposed/trusted").join(name))
}
