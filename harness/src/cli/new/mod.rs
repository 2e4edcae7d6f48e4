//! `deposed new`: writes the starting point for testing a store of one's own.

mod running;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::anyhow;
use clap::builder::PossibleValuesParser;
use deposed_workloads::{ImageConfig, ImageReference, PROTOCOLS, ProtocolTemplate};

use self::running::Running;
use super::output::with_progress;
use super::{note, out};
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
                ("client.py", include_str!("../../../template/client.py")),
                ("deposed_client.py", deposed_workloads::PYTHON_CLIENT),
            ],
            Self::Java => &[
                ("Client.java", include_str!("../../../template/java/Client.java")),
                ("Deposed.java", deposed_workloads::JAVA_CLIENT),
                ("client.sh", include_str!("../../../template/java/client.sh")),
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
    #[command(flatten)]
    running: Running,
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
    let protocol = PROTOCOLS.iter().find(|known| Some(known.name) == args.protocol.as_deref());
    let running = args.running.describe(&name, protocol.map(|protocol| protocol.port))?;
    std::fs::create_dir(&args.name).map_err(failed)?;
    let write = |file: &str, text: &str| std::fs::write(args.name.join(file), text).map_err(failed);
    write("system.schema.json", &deposed_workloads::system_schema())?;
    let description = match (&running, &image, protocol) {
        (Some(running), ..) => {
            write("cluster.toml", &running.cluster)?;
            running.system.clone()
        }
        (_, Some(image), _) => {
            describe_image(&name, image, &inspect(image, args.no_install).unwrap_or_default())
        }
        (.., Some(protocol)) => {
            let outline = include_str!("../../../template/protocol/system.toml");
            outline.replace("mystore", &name).replace("7000", &protocol.port.to_string())
        }
        (None, None, None) => {
            write(
                "server.py",
                &include_str!("../../../template/server.py").replace("mystore", &name),
            )?;
            include_str!("../../../template/system.toml").replace("mystore", &name)
        }
    };
    if let Some(protocol) = protocol {
        write("system.toml", &with_protocol(&description, protocol))?;
    } else {
        write("system.toml", &args.language.adapt(&description))?;
        args.language.files().iter().try_for_each(|(file, text)| write(file, text))?;
    }
    out(&next_steps(args, running.is_some()))?;
    Ok(exit::VALID)
}

/// Says what was created, and how to go on.
fn next_steps(args: &Args, is_running: bool) -> String {
    let dir = args.name.display();
    let (client, _) = args.language.files()[0];
    if is_running {
        format!(
            "Created system.toml and cluster.toml in {dir}. Check the ports and the client in the first, list the \
             hosts in the second, and then see what a run would do to that store:\n\n    \
             deposed run {dir} --cluster {dir}/cluster.toml --dry-run\n"
        )
    } else if args.protocol.is_some() {
        format!(
            "Created system.toml in {dir}. Say in it how the store is started and how to log in, and then \
             try:\n\n    deposed doctor {dir} --watch\n"
        )
    } else if args.image.is_some() {
        format!(
            "Created system.toml and {client} in {dir}. Check the store's arguments in the \
             first, make the second speak its protocol, and then try:\n\n    \
             deposed doctor {dir}/system.toml\n"
        )
    } else {
        format!(
            "Created system.toml, {client} and server.py in {dir}. They run as they are:\n\n    \
             deposed doctor {dir}/system.toml\n    deposed run {dir}/system.toml --time 20s\n"
        )
    }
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

/// Returns the entries of `ports`. The clients' is the `usual` one if it is among them, or else the lowest.
fn ports_table(mut ports: BTreeSet<u16>, usual: Option<u16>) -> String {
    let client = usual.and_then(|port| ports.take(&port)).or_else(|| ports.pop_first());
    let others: String = ports.iter().map(|port| format!(", port{port} = {port}")).collect();
    format!("client = {}{others}", client.or(usual).unwrap_or(7000))
}

/// Returns whether a path needs no escaping in TOML or in a template.
fn is_plain_path(path: &str) -> bool {
    path.chars().all(|c| c.is_alphanumeric() || "/-_.".contains(c))
}

/// Fills in the template for an image. Whatever comes from the image is escaped.
fn describe_image(name: &str, image: &ImageReference, config: &ImageConfig) -> String {
    let tcp = config.exposed_ports.iter().map(|port| port.trim_end_matches("/tcp").parse::<u16>());
    let data = match config.volumes.iter().filter(|path| is_plain_path(path)).collect::<Vec<_>>()[..]
    {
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
    include_str!("../../../template/image/system.toml")
        .replace("mystore", name)
        .replace("@PORTS@", &ports_table(tcp.flatten().collect(), None))
        .replace("@DATA@", &data)
        .replace("@IMAGE@", &toml::Value::from(image.to_string()).to_string())
        .replace("@COMMAND@", &command)
}

#[cfg(test)]
mod tests {
    use deposed_core::{Node, OrchestratorKind, SystemSource};
    use deposed_workloads::{SystemOptions, load_source};

    use super::*;
    use crate::cluster::containers::Candidate;

    #[test]
    fn the_description_of_a_running_store_loads() {
        let store = Candidate {
            names: ["db-0".into(), "db-1".into()].into(),
            selector: "app=db".into(),
            ports: [80, 5432].into(),
            volumes: vec!["/data".into(), "/{{ odd }}".into()],
            ..Candidate::default()
        };
        let postgres = PROTOCOLS.iter().find(|protocol| protocol.name == "postgres").unwrap();
        for kind in [OrchestratorKind::Kubernetes, OrchestratorKind::Podman] {
            let text = with_protocol(
                &running::description("db", kind, "test", &store, Some(5432)),
                postgres,
            );
            assert!(text.contains("client = 5432") && !text.contains("client.py"), "{text}");
            let source = SystemSource { label: "db".into(), text, dir: None };
            let hosts = [Node::new("n1", [10, 0, 0, 1].into())];
            load_source(&source, &hosts, &SystemOptions::default()).map(drop).unwrap();
        }
    }

    #[test]
    fn the_description_for_each_protocol_loads() {
        let image = ImageReference::parse("example.org/db:1", ".".as_ref()).unwrap();
        let outlines = [
            include_str!("../../../template/protocol/system.toml").to_owned(),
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
