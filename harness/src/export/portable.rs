//! Turns the plan of a run into one that another machine can run from an unpacked archive.

use std::path::{Path, PathBuf};

use deposed_core::plan::Plan;
use deposed_core::{BuildChoice, StoreBuild};
use deposed_workloads::ImageReference;

use crate::plan::embedded_lab;
use crate::redact::REDACTED;

/// A plan that names nothing on this machine.
pub(super) struct Portable {
    pub(super) plan: Plan,
    /// The flags that `deposed run` needs besides the plan.
    pub(super) flags: Vec<String>,
    /// Sentences on what the user has to provide.
    pub(super) needs: Vec<String>,
    /// The local paths that the original plan named, each with its replacement.
    pub(super) paths: Vec<(PathBuf, String)>,
}

impl Portable {
    /// Converts a plan. `is_attached` says that its store cannot be deployed in a lab, and `dir` is the
    /// description's directory in the archive.
    pub(super) fn new(original: &Plan, dir: &str, is_attached: bool) -> Self {
        let plan = Plan { argv: Vec::new(), ..original.clone() };
        let mut portable = Self { plan, flags: Vec::new(), needs: Vec::new(), paths: Vec::new() };
        portable.move_description(dir);
        portable.move_builds();
        portable.choose_cluster(is_attached);
        for (name, _) in original.system.set.iter().filter(|(_, value)| value.contains(REDACTED)) {
            portable.flags.push(format!("--set {name}=YOUR_SECRET"));
        }
        portable
    }

    fn move_description(&mut self, to: &str) {
        let system = &mut self.plan.system;
        let Some(source) = &mut system.source else {
            return self.needs.push(format!(
                "{} is defined in Rust, so the test needs a build of deposed that includes it.",
                system.name
            ));
        };
        let dir = source.dir.take();
        // The replay's deposed has the whole text of a bundled description.
        if source.text.contains(REDACTED) && dir.is_none() {
            return;
        }
        self.paths.extend(dir.map(|dir| (dir, to.into())));
        source.label = format!("{to}/system.toml");
        system.locator.clone_from(&source.label);
    }

    fn move_builds(&mut self) {
        let Self { plan, needs, paths, .. } = self;
        let system = &mut plan.system;
        let mut replace = |path: &Path, by: &'static str, what: &str| {
            paths.push((path.into(), by.into()));
            needs.push(format!("The archive does not include {what}. Put yours at {by}."));
            by
        };
        let image_file = |image: &str| match ImageReference::parse(image, "/".as_ref()) {
            Ok(ImageReference::File { path, .. }) => Some(path),
            _ => None,
        };
        if let Some(path) = &mut system.path {
            *path = replace(path, "./build", "the build of the store").into();
        }
        if let Some(path) = system.image.as_deref().and_then(image_file) {
            system.image = Some(replace(&path, "./image.tar", "the image of the store").into());
        }
        if let Some(upgrade) = &mut system.upgrade {
            if let Some(path) = upgrade.to.path() {
                upgrade.to =
                    BuildChoice::Path(replace(path, "./new-build", "the second build").into());
            } else if let Some(path) = upgrade.to.image().and_then(image_file) {
                upgrade.to = BuildChoice::Image(
                    replace(&path, "./new-image.tar", "the second image").into(),
                );
            }
        }
        let second = system.upgrade.iter_mut().flat_map(|upgrade| &mut upgrade.build);
        let builds = system.build.iter_mut().chain(second).chain(system.other_images.values_mut());
        for StoreBuild { dir, node_dir, .. } in builds {
            // A fetched version has the same directory on every machine, and commands refer to it.
            if dir != Path::new(node_dir) {
                paths.push((std::mem::replace(dir, "./build".into()), "./build".into()));
            }
        }
        if system.build.is_none()
            && system.orchestrator.is_none()
            && plan.system_version().is_some()
            && plan.system.uploads_sha256.is_none()
        {
            needs.push(
                "The test runs the version of the store that your distribution packages.".into(),
            );
        }
    }

    fn choose_cluster(&mut self, is_attached: bool) {
        let cluster = &mut self.plan.cluster;
        if cluster.is_embedded() {
            return;
        }
        let file = std::mem::replace(&mut cluster.origin, "cluster.toml".into());
        self.paths.push((file.into(), "cluster.toml".into()));
        let names = Vec::from_iter(cluster.machines().iter().map(|node| &*node.name));
        let lab = embedded_lab(names.len().try_into().unwrap_or(u8::MAX));
        // Schedules and scenarios refer to nodes by name, but never to the hosts of containers.
        if !cluster.hosts.is_empty() {
            self.flags.push("--cluster cluster.toml".into());
            let store = if is_attached { ", under which the store is running" } else { "" };
            self.needs.push(format!(
                "Write a cluster.toml with your hosts and their [orchestrator]{store}."
            ));
        } else if !is_attached && lab.nodes.iter().map(|node| &*node.name).eq(names.iter().copied())
        {
            self.flags.push(format!("--lab-nodes {}", names.len()));
        } else {
            self.flags.push("--cluster cluster.toml".into());
            let store = if is_attached { ", on which the store is running" } else { "" };
            self.needs.push(format!(
                "Write a cluster.toml for machines with the names {}{store}.",
                names.join(", ")
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use deposed_core::SystemSource;

    use super::*;

    #[test]
    fn a_portable_plan_names_no_local_file_and_says_what_replaces_each() {
        let mut plan = Plan { cluster: embedded_lab(3), ..Plan::new("/home/ann/toy", 1) };
        plan.argv = vec!["/home/ann/bin/deposed".into()];
        plan.cluster.origin = "/home/ann/hosts.toml".into();
        let label = "/home/ann/toy/system.toml".into();
        let dir = Some("/home/ann/toy".into());
        plan.system.source = Some(SystemSource { label, text: String::new(), dir });
        plan.system.path = Some("/home/ann/out".into());
        plan.system.upgrade = Some(BuildChoice::Image("/home/ann/new.tar".into()).into());
        plan.system.set.insert("password".into(), REDACTED.into());

        let portable = Portable::new(&plan, "system", false);
        let text = serde_json::json!(portable.plan).to_string();
        assert!(!text.contains("/home"), "{text}");
        assert_eq!(portable.flags, ["--lab-nodes 3", "--set password=YOUR_SECRET"]);
        assert_eq!(portable.needs.len(), 2, "{:?}", portable.needs);
        assert_eq!(Portable::new(&plan, "system", true).flags[0], "--cluster cluster.toml");
    }
}
