//! Rendering of the steps that initialize a cluster.

use deposed_core::{ImageMount, Service, ServiceImage, SystemSource, quote};

use super::options::SystemOptions;
use super::template::Renderer;
use super::{image, services};
use crate::system::node_config::{InitStep, NodeFile};
use crate::system::schema::{InitSection, SystemFile};

/// Returns the name under which the step at `position` has its image, as a service does.
pub(super) fn name(position: usize) -> String {
    format!("init@{}", position + 1)
}

/// Renders the steps that the node runs, and adds their files to `files`.
pub(super) fn render(
    file: &SystemFile,
    source: &SystemSource,
    options: &SystemOptions,
    files: &mut Vec<NodeFile>,
    r: &mut Renderer<'_>,
) -> Vec<InitStep> {
    let mut steps = Vec::new();
    for (position, section) in file.init.iter().enumerate() {
        if section.image.is_none() && (section.user.is_some() || !section.files.is_empty()) {
            r.error("init", &section.run, "`user` and `files` need an `image`");
        }
        let before_stage = section.before.as_ref().and_then(|name| {
            let stage = file.services().iter().position(|(service, ..)| service == name.get_ref());
            r.check(
                "init.before",
                name,
                stage.ok_or(format!("`{}` is not a service", name.get_ref())),
            )
        });
        if r.position_in(section.role.as_ref()) != Some(0) {
            continue;
        }
        let mut job = Service::new(&file.name, r.node, &name(position), "");
        job.data = None;
        let mut script = services::exports("init", &section.env, section.image.is_some(), r);
        let build = options.build_of(&job.name);
        if section.image.is_some() {
            let dir = build.map(|build| build.node_dir.clone()).unwrap_or_default();
            job.image = Some(place(section, &job, dir, source, files, r));
            // The wrappers of the image find the user and the files by this.
            let marker = quote(&job.run_directory().unwrap_or_default());
            script += &format!("export DEPOSED_SERVICE={marker}\n");
        }
        r.use_build(build);
        job.start = script + &r.command("init.run", &section.run);
        r.use_build(options.store.as_ref());
        steps.push(InitStep { position, before_stage, job });
    }
    steps
}

/// Returns the place of a step in the image that is unpacked in `dir`.
fn place(
    section: &InitSection,
    job: &Service,
    dir: String,
    source: &SystemSource,
    files: &mut Vec<NodeFile>,
    r: &mut Renderer<'_>,
) -> ServiceImage {
    let mut mounts = Vec::new();
    for declared in &section.files {
        let Some(mut file) = services::node_file("init.files", declared, source, r) else {
            continue;
        };
        let target = file.path.clone();
        image::stage(&mut file, &declared.to, job, r);
        mounts.push(ImageMount { source: file.path.clone(), target });
        files.push(file);
    }
    ServiceImage {
        dir,
        user: section.user.as_ref().map(|user| r.text("init.user", user)),
        variables: section.env.keys().cloned().collect(),
        mounts,
        own_files: Vec::new(),
    }
}
