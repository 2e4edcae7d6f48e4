//! `deposed schema`: prints the JSON Schema of a file format.

use clap::CommandFactory;
use schemars::generate::SchemaSettings;

use super::out;
use super::suite::select::CellArgs;
use crate::cluster::inventory::cluster_schema;
use crate::suite::schema::suite_schema;
use crate::{Failure, exit};

/// Print the JSON Schema of a file format, with which editors complete and check such files.
///
/// Save it, and begin the TOML file with a line such as `#:schema ./cluster.schema.json`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The kind of file
    format: Format,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum Format {
    /// A system.toml
    System,
    /// A cluster.toml
    Cluster,
    /// A suite
    Suite,
}

impl Format {
    /// Returns the text of the schema.
    pub(super) fn schema(self) -> String {
        // Draft 7 is the latest that the common TOML editors understand.
        let generator = SchemaSettings::draft07().into_generator();
        let schema = match self {
            Self::System => deposed_workloads::system_schema(generator),
            Self::Cluster => cluster_schema(generator),
            Self::Suite => suite_schema(generator, &CellArgs::command()),
        };
        format!("{:#}\n", schema.as_value())
    }
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    out(&args.format.schema()).map(|()| exit::VALID)
}
