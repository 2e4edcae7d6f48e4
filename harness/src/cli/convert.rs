//! `deposed convert FILE`: converts a history between formats.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use deposed_history::{Format, History, ReadOptions, edn, jsonl};
use flate2::write::GzEncoder;

use super::output::{note, stderr_events};
use crate::analysis::load_history;
use crate::run_dir::write_atomically;
use crate::{Failure, exit};

/// Write a history in another format.
///
/// Reads what `deposed check` reads: deposed's JSON lines, Jepsen's and Knossos's EDN, elle-cli's JSON,
/// Porcupine's logs; plain, gzip or zstd.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The history file to convert
    file: PathBuf,

    /// The format to write: jsonl, edn, or json (elle-cli's)
    #[arg(long)]
    to: Format,

    /// The format to read [default: detected]
    #[arg(long)]
    format: Option<Format>,

    /// Values are key-value pairs, with an independent object per key
    #[arg(long)]
    keyed: bool,

    /// Where to write, compressed if it ends in .zst or .gz [default: standard output]
    #[arg(long, short)]
    output: Option<PathBuf>,
}

pub(super) fn main(args: &Args) -> Result<u8, Failure> {
    let write: fn(&mut dyn Write, &History) -> io::Result<()> = match args.to {
        Format::Jsonl => |out, history| jsonl::write(out, history),
        Format::Edn => |out, history| edn::write(out, history),
        Format::Json => |out, history| jsonl::write_array(out, history),
        Format::Log => {
            return Err(Failure::usage(anyhow!("logs are only read; write jsonl, edn or json")));
        }
    };
    let options = ReadOptions { format: args.format, keyed: args.keyed };
    let history = load_history(&args.file, &options, &stderr_events())?;
    if args.to == Format::Json && history.header().keyed {
        note("JSON cannot record that values are [key, value] pairs: read it with --keyed");
    }
    let (written, place) = match &args.output {
        None => {
            let mut out = BufWriter::new(io::stdout().lock());
            (write(&mut out, &history).and_then(|()| out.flush()), "standard output".into())
        }
        Some(path) => {
            let write = |out: &mut dyn Write| write(out, &history);
            (
                write_atomically(path, |file| compress_by_extension(path, file, write)),
                path.display().to_string(),
            )
        }
    };
    match written {
        // A closed pipe, as with `| head`, is not an error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(exit::VALID),
        Err(error) => Err(Failure::infrastructure(
            anyhow::Error::from(error).context(format!("write the history to {place}")),
        )),
        Ok(()) => Ok(exit::VALID),
    }
}

/// Calls `write` through the compressor that the file extension selects, if any.
fn compress_by_extension(
    path: &Path,
    file: &mut dyn Write,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    match path.extension().and_then(|end| end.to_str()) {
        Some("zst") => {
            let mut out = zstd::Encoder::new(file, zstd::DEFAULT_COMPRESSION_LEVEL)?;
            write(&mut out)?;
            out.finish().map(drop)
        }
        Some("gz") => {
            let mut out = GzEncoder::new(file, flate2::Compression::default());
            write(&mut out)?;
            out.finish().map(drop)
        }
        _ => write(file),
    }
}
