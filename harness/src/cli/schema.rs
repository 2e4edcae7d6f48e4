//! `deposed schema`: prints the JSON Schema of a file format.

use schemars::generate::SchemaSettings;

use super::out;
use crate::{Failure, exit};

/// Print the JSON Schema of a file format, with which editors complete and check such files.
///
/// Save it, and begin the TOML file with a line such as `#:schema ./system.schema.json`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The kind of file
    format: Format,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum Format {
    /// A system.toml
    System,
}

impl Format {
    /// Returns the text of the schema.
    pub(super) fn schema(self) -> String {
        // Draft 7 is the latest that the common TOML editors understand.
        let generator = SchemaSettings::draft07().into_generator();
        let schema = match self {
            Self::System => deposed_workloads::system_schema(generator),
        };
        format!("{:#}\n", schema.as_value())
    }
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    out(&args.format.schema()).map(|()| exit::VALID)
}
