//! `deposed new`: writes the starting point for testing a store of one's own.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::anyhow;
use clap::builder::PossibleValuesParser;
use deposed_core::{quote, visible};
use deposed_workloads::{ImageConfig, ImageReference, PROTOCOLS, ProtocolTemplate};

use super::output::{lines, with_progress};
use super::{note, out};
use crate::compose::{self, Container, Image, Layout, Translated};
use crate::plan::fetch_image;
use crate::{Failure, exit};

/// The language of a client of the user's own.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Language {
    Python,
    Java,
}

impl Language {
    /// Returns the names and contents of the client's files. The first is the one to adapt.
    const fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Python => &[
                ("client.py", include_str!("../../template/client.py")),
                ("deposed_client.py", deposed_workloads::PYTHON_CLIENT),
            ],
            Self::Java => &[
                ("Client.java", include_str!("../../template/java/Client.java")),
                ("Deposed.java", deposed_workloads::JAVA_CLIENT),
                ("client.sh", include_str!("../../template/java/client.sh")),
            ],
        }
    }

    /// Replaces `client.py` in a description by the client in this language.
    fn adapt(self, description: &str) -> String {
        match self {
            Self::Python => description.into(),
            Self::Java => description
                .replace(", once for each concurrent client.", ". One copy serves many sessions.")
                .replace(r#"["python3", "client.py"]"#, r#"["sh", "client.sh"]"#)
                .replace("that client.py", "that Client.java")
                .replace("client.py,", "Client.java,"),
        }
    }
}

/// Create a system.toml to adapt to your store.
///
/// With --protocol, it uses one of deposed's clients. Otherwise it comes with a client to adapt and, unless
/// --image or --from names a store, a toy server.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The directory to create, which also names the system
    name: PathBuf,
    /// The protocol that the store speaks, so that it needs no client of its own
    #[arg(long, value_parser = PossibleValuesParser::new(PROTOCOLS.iter().map(|protocol| protocol.name)))]
    protocol: Option<String>,
    /// The language of the client
    #[arg(long, value_enum, default_value = "python", conflicts_with = "protocol")]
    language: Language,
    /// Describe a store that runs from this container image, instead of the toy server
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Translate this Compose file. --image then replaces the store's image
    #[arg(long, value_name = "COMPOSE_FILE")]
    from: Option<PathBuf>,
    /// The service of the Compose file that clients talk to [default: one that no other depends on]
    #[arg(long, value_name = "SERVICE", requires = "from")]
    store: Option<String>,
    /// Do not install skopeo to look into the image
    #[arg(long)]
    no_install: bool,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let dir = args.name.display();
    let name = args.name.file_name().unwrap_or_default().to_string_lossy();
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if !plain || !name.starts_with(char::is_alphabetic) {
        return Err(Failure::usage(anyhow!(
            "`{name}`: start with a letter, then use letters, digits, `-` and `_`"
        )));
    }
    let failed = |error: std::io::Error| Failure::usage(anyhow!("cannot create {dir}: {error}"));
    let image = args.image.as_ref().map(|image| ImageReference::parse(image, ".".as_ref()));
    let image = image.transpose().map_err(Failure::usage)?;
    let mut omissions = Vec::new();
    let layout = args.from.as_ref().map(|file| {
        let layout = compose::read(file, &mut omissions)
            .and_then(|all| Layout::of(&all, args.store.as_deref(), &mut omissions));
        layout.map_err(|error| Failure::usage(anyhow!("{}: {error:#}", file.display())))
    });
    let layout = layout.transpose()?;
    std::fs::create_dir(&args.name).map_err(failed)?;
    std::fs::write(args.name.join("system.schema.json"), deposed_workloads::system_schema())
        .map_err(failed)?;
    let description = match (args.from.as_ref().zip(layout), image) {
        (Some((file, layout)), image) => Some(translate(args, file, &layout, image, omissions)?),
        (None, Some(image)) => {
            let config = inspect(&image, args.no_install).unwrap_or_default();
            Some(describe_image(&name, &image, &config))
        }
        (None, None) => None,
    };
    if let Some(protocol) =
        PROTOCOLS.iter().find(|known| Some(known.name) == args.protocol.as_deref())
    {
        let description = description.unwrap_or_else(|| {
            let outline = include_str!("../../template/protocol/system.toml");
            outline.replace("mystore", &name).replace("7000", &protocol.port.to_string())
        });
        std::fs::write(args.name.join("system.toml"), with_protocol(&description, protocol))
            .map_err(failed)?;
        out(&format!(
            "Created system.toml in {dir}. Say in it how the store is started and how to log in, and then \
             try:\n\n    deposed doctor {dir} --watch\n"
        ))?;
        return Ok(exit::VALID);
    }
    let write = |file: &str, text: &str| std::fs::write(args.name.join(file), text).map_err(failed);
    for (file, text) in args.language.files() {
        write(file, text)?;
    }
    let (client, _) = args.language.files()[0];
    if let Some(description) = description {
        write("system.toml", &args.language.adapt(&description))?;
        out(&format!(
            "Created system.toml and {client} in {dir}. Check the store's arguments in the \
             first, make the second speak its protocol, and then try:\n\n    \
             deposed doctor {dir}/system.toml\n"
        ))?;
        return Ok(exit::VALID);
    }
    let description = include_str!("../../template/system.toml").replace("mystore", &name);
    write("system.toml", &args.language.adapt(&description))?;
    write("server.py", &include_str!("../../template/server.py").replace("mystore", &name))?;
    out(&format!(
        "Created system.toml, {client} and server.py in {dir}. They run as they are:\n\n    \
         deposed doctor {dir}/system.toml\n    deposed run {dir}/system.toml --time 20s\n"
    ))?;
    Ok(exit::VALID)
}

/// The lines with which every template declares `client.py`.
const OWN_OPERATIONS: &str = "# The operations that client.py implements. They determine which workloads can run.\n\
                              supports = [\"read\", \"write\", \"cas\"]\n";
const OWN_CLIENT: &str = "# Runs on the controller in this directory, once for each concurrent client.\n\
                          run = [\"python3\", \"client.py\"]\nsettings = { port = \"{{ ports.client }}\" }\n";

/// Replaces `client.py` in a description by the client for a protocol.
fn with_protocol(description: &str, protocol: &ProtocolTemplate) -> String {
    description
        .replace(OWN_OPERATIONS, "")
        .replace(OWN_CLIENT, protocol.client)
        .replace("client.py,", "[client],")
}

/// Returns the configuration of an image, or says why it cannot.
fn inspect(image: &ImageReference, no_install: bool) -> Option<ImageConfig> {
    let build = with_progress(|notice| fetch_image(image, None, !no_install, notice));
    let config = build.and_then(|build| ImageConfig::of(&build).map_err(Failure::infrastructure));
    let explain = |error: &Failure| {
        note(&format!("{error}\nThe description lacks the image's ports and volume."));
    };
    config.inspect_err(explain).ok()
}

/// Returns the description for a Compose file, and prints what it lacks.
fn translate(
    args: &Args,
    file: &Path,
    layout: &Layout,
    store: Option<ImageReference>,
    omissions: Vec<String>,
) -> Result<String, Failure> {
    let store_tier = &layout.tiers[layout.store];
    let mut found = BTreeMap::new();
    if let Some(image) = store {
        let config = inspect(&image, args.no_install).unwrap_or_default();
        found.insert(&*store_tier.model().image, (image.to_string(), config));
    }
    for container in layout.containers() {
        if let Entry::Vacant(entry) = found.entry(&container.image) {
            entry.insert(find_image(args, file, container)?);
        }
    }
    // A relative path stays valid if both directories move, as they do into a container.
    let project = if args.name.components().count() == 1 {
        Path::new("..").join(file)
    } else {
        std::path::absolute(file).map_err(Failure::usage)?
    };
    let name = args.name.file_name().unwrap_or_default().to_string_lossy();
    let Translated { text, omissions, guesses } =
        compose::describe(&name, layout, &found, &project.with_file_name(""), omissions);
    out(&lines(guesses.iter().map(|guess| format!("Guessed: {guess}"))))?;
    out(&lines(omissions.iter().map(|omission| format!("Not translated: {omission}"))))?;
    let copied = layout.copied_files().into_iter().map(|name| file.with_file_name(name));
    out(&visible(&lines(
        copied.map(|path| format!("A run copies {} to the nodes", path.display())),
    )))?;
    Ok(text)
}

/// Returns the name and the configuration of a container's image, from the local Docker or else from
/// its registry. A missing image is named as an archive, and the user is told how to make that.
fn find_image(args: &Args, file: &Path, container: &Container) -> Result<Image, Failure> {
    let Container { image, is_built, .. } = container;
    let in_registry =
        ImageReference::parse(image, &file.with_file_name("")).map_err(Failure::usage)?;
    if matches!(in_registry, ImageReference::File { .. }) {
        return Err(Failure::usage(anyhow!(
            "{}: the image `{image}` is a path, which a Compose file cannot name: pass it as --image",
            file.display()
        )));
    }
    let archive = format!("{}.tar", image.replace(|c: char| !c.is_ascii_alphanumeric(), "-"));
    let path = args.name.join(&archive);
    let reference = format!("./{archive}");
    let saved = Command::new("docker").args(["save", "-o"]).arg(&path).arg(image).output();
    if saved.is_ok_and(|output| output.status.success()) {
        let saved = ImageReference::parse(&reference, &args.name).map_err(Failure::usage)?;
        return Ok((reference, inspect(&saved, args.no_install).unwrap_or_default()));
    }
    // In a registry, the name of an image that is built here may be somebody else's.
    if !is_built && let Some(config) = inspect(&in_registry, args.no_install) {
        return Ok((in_registry.to_string(), config));
    }
    let [path, file] = [&*path, file].map(|path| quote(&path.to_string_lossy()));
    let fetch = if *is_built {
        format!("docker compose -f {file} build && docker save -o {path} {image}")
    } else {
        format!("skopeo copy docker://{image} docker-archive:{path}")
    };
    note(&format!("the image {image} is missing. Before a run, get it with:\n\n    {fetch}\n"));
    Ok((reference, ImageConfig::default()))
}

/// Fills in the template for an image. Whatever comes from the image is escaped.
fn describe_image(name: &str, image: &ImageReference, config: &ImageConfig) -> String {
    let tcp = config.exposed_ports.iter().map(|port| port.trim_end_matches("/tcp").parse::<u16>());
    let mut ports: Vec<u16> = tcp.flatten().collect();
    ports.sort_unstable();
    let others: String =
        ports.iter().skip(1).map(|port| format!(", port{port} = {port}")).collect();
    let is_plain = |path: &&String| path.chars().all(|c| c.is_alphanumeric() || "/-_.".contains(c));
    let data = match config.volumes.iter().filter(is_plain).collect::<Vec<_>>()[..] {
        [] => format!("# image_data = \"/var/lib/{name}\""),
        [volume] => format!("image_data = \"{volume}\""),
        ref volumes => format!("image_data = {volumes:?}"),
    };
    let mut command = String::new();
    for (name, words) in [("ENTRYPOINT", &config.entrypoint), ("CMD", &config.cmd)] {
        if !words.is_empty() {
            command += &format!("\n# Its {name} is {words:?}.");
        }
    }
    include_str!("../../template/image/system.toml")
        .replace("mystore", name)
        .replace("@PORTS@", &format!("client = {}{others}", ports.first().unwrap_or(&7000)))
        .replace("@DATA@", &data)
        .replace("@IMAGE@", &toml::Value::from(image.to_string()).to_string())
        .replace("@COMMAND@", &command)
}

#[cfg(test)]
mod tests {
    use deposed_core::{Node, SystemSource};
    use deposed_workloads::{SystemOptions, load_source};

    use super::*;

    #[test]
    fn the_description_for_each_protocol_loads() {
        let image = ImageReference::parse("example.org/db:1", ".".as_ref()).unwrap();
        let outlines = [
            include_str!("../../template/protocol/system.toml").to_owned(),
            describe_image("mystore", &image, &ImageConfig::default()),
        ];
        let nodes =
            [1, 2, 3].map(|number| Node::new(format!("n{number}"), [10, 0, 0, number].into()));
        for protocol in PROTOCOLS {
            for outline in &outlines {
                let text = with_protocol(outline, protocol);
                assert!(!text.contains("client.py"), "{text}");
                let source = SystemSource { label: protocol.name.into(), text, dir: None };
                load_source(&source, &nodes, &SystemOptions::default()).map(drop).unwrap();
            }
        }
    }
}
