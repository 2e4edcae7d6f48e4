//! `deposed new`: writes the starting point for testing a store of one's own.

use std::path::PathBuf;

use anyhow::anyhow;

use super::out;
use crate::{Failure, exit};

/// The files to write. In them, `mystore` stands for the name of the system.
const TEMPLATE: [(&str, &str); 3] = [
    ("system.toml", include_str!("../../template/system.toml")),
    ("client.py", include_str!("../../template/client.py")),
    ("server.py", include_str!("../../template/server.py")),
];

/// Create a system.toml, a Python client and a toy server to adapt to your store.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The directory to create, which also names the system
    name: PathBuf,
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
    std::fs::create_dir(&args.name).map_err(failed)?;
    for (file, text) in TEMPLATE {
        std::fs::write(args.name.join(file), text.replace("mystore", &name)).map_err(failed)?;
    }
    out(&format!(
        "Created system.toml, client.py and server.py in {dir}. They run as they are:\n\n    \
         deposed doctor {dir}/system.toml\n    deposed run {dir}/system.toml --time 20s\n"
    ))?;
    Ok(exit::VALID)
}
