//! `deposed man`: writes the manual pages.

use std::path::PathBuf;

use anyhow::Context;

use super::command;
use crate::{Failure, exit};

/// Write a manual page for each command into a directory.
///
/// To install them: deposed man /usr/local/share/man/man1
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The directory, which is created if it is missing
    dir: PathBuf,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    std::fs::create_dir_all(&args.dir)
        .and_then(|()| clap_mangen::generate_to(command(), &args.dir))
        .with_context(|| format!("write the manual pages to {}", args.dir.display()))
        .map_err(Failure::usage)?;
    Ok(exit::VALID)
}
