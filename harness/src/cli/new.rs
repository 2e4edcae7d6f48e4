//! `deposed new`: writes the starting point for testing a store of one's own.

use std::path::PathBuf;

use anyhow::anyhow;
use deposed_workloads::{ImageConfig, ImageReference};

use super::output::with_progress;
use super::schema::Format;
use super::{note, out};
use crate::plan::fetch_image;
use crate::{Failure, exit};

/// The files to write. In them, `mystore` stands for the name of the system.
const TEMPLATE: [(&str, &str); 4] = [
    ("system.toml", include_str!("../../template/system.toml")),
    ("client.py", include_str!("../../template/client.py")),
    ("deposed_client.py", deposed_workloads::PYTHON_CLIENT),
    ("server.py", include_str!("../../template/server.py")),
];

/// Create a system.toml, a Python client and a toy server to adapt to your store.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The directory to create, which also names the system
    name: PathBuf,
    /// Describe a store that runs from this container image, instead of the toy server
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Do not install skopeo to look into the image
    #[arg(long, requires = "image")]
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
    std::fs::create_dir(&args.name).map_err(failed)?;
    std::fs::write(args.name.join("system.schema.json"), Format::System.schema())
        .map_err(failed)?;
    if let Some(image) = image {
        let config = inspect(&image, args.no_install).unwrap_or_else(|error| {
            note(&format!("{error}\nThe description lacks the image's ports and volume."));
            ImageConfig::default()
        });
        for (file, text) in TEMPLATE.iter().filter(|(file, _)| file.ends_with("client.py")) {
            std::fs::write(args.name.join(file), text).map_err(failed)?;
        }
        let description = describe_image(&name, &image, &config);
        std::fs::write(args.name.join("system.toml"), description).map_err(failed)?;
        out(&format!(
            "Created system.toml and client.py in {dir}. Give the store its arguments in the \
             first, make the second speak its protocol, and then try:\n\n    \
             deposed doctor {dir}/system.toml\n"
        ))?;
        return Ok(exit::VALID);
    }
    for (file, text) in TEMPLATE {
        std::fs::write(args.name.join(file), text.replace("mystore", &name)).map_err(failed)?;
    }
    out(&format!(
        "Created system.toml, client.py and server.py in {dir}. They run as they are:\n\n    \
         deposed doctor {dir}/system.toml\n    deposed run {dir}/system.toml --time 20s\n"
    ))?;
    Ok(exit::VALID)
}

fn inspect(image: &ImageReference, no_install: bool) -> Result<ImageConfig, Failure> {
    let build = with_progress(|notice| fetch_image(image, None, !no_install, notice))?;
    ImageConfig::of(&build).map_err(Failure::infrastructure)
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
