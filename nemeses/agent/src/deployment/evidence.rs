//! Requests for the evidence of a fault or of a finding: a service's processes, data and core dumps.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

use super::id::ServiceId;
use super::service::{Service, core_dumps};
use super::steps::processes_of;
use crate::member::with_store_files;
use crate::session::{CLIENT_MARKER, Session};
use crate::sys::process::{ThreadStatus, has_root};
use crate::sys::{files, process_tree, procfs};
use crate::{AgentError, Process, Request, Result};

/// The time limit for compressing a service's data or its core dumps.
const COMPRESSION_TIME: Duration = Duration::from_secs(120);

fn registered(id: &ServiceId) -> Result<Service> {
    Service::load(id)
        .ok_or_else(|| AgentError::new(format!("find {}", id.name), "it is not set up"))
}

/// Finds the real path of a service's data directory. Fails unless deposed created this very directory,
/// or the user handed it over. For a member it is a path in its container.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindOwnedData(pub ServiceId);

impl Request for FindOwnedData {
    type Reply = String;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<String> {
        Ok(registered(&self.0)?.owned_store_data()?.to_string_lossy().into())
    }
}

/// Reads from `/proc` what some processes are doing. One that has just exited is left out.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InspectProcesses {
    /// Those of some services.
    OfServices(Vec<ServiceId>),
    /// Those of the clients that run on the node.
    OfClients,
    /// Those with these pids.
    WithPids(std::collections::BTreeSet<u32>),
}

/// One process in the reply to [`InspectProcesses`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ProcessDetails {
    /// Its pid.
    pub pid: u32,
    /// Its [start time](Process::start_ticks).
    pub start_ticks: u64,
    /// Its live threads. There is at least one.
    pub threads: Vec<ThreadStatus>,
    /// Whether it runs a program without mapping the clock page of a timekeeper.
    pub sees_true_time: bool,
}

impl Request for InspectProcesses {
    type Reply = Vec<ProcessDetails>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Self::Reply> {
        let processes = match self {
            Self::OfServices(services) => processes_of(&services)?,
            Self::WithPids(pids) => pids.into_iter().filter_map(Process::of).collect(),
            Self::OfClients => process_tree::with_variable(CLIENT_MARKER),
        };
        Ok(processes.into_iter().filter_map(details).collect())
    }
}

fn details(Process { pid, start_ticks }: Process) -> Option<ProcessDetails> {
    let threads = Vec::from_iter(procfs::threads(pid).filter_map(ThreadStatus::of));
    let maps = procfs::read(pid, "maps");
    let is_page = |line: &str| line.contains("/timekeeper-") && line.ends_with(".cell");
    // A process that is starting a program or is exiting has no stack.
    let sees_true_time = maps.contains("[stack]") && !maps.lines().any(is_page);
    (!threads.is_empty()).then_some(ProcessDetails { pid, start_ticks, threads, sees_true_time })
}

/// Lists the pids of a service that use a file below a directory: as a program or a library, as an open
/// file, or as the first operand, which is all that remains of a script. In an image, it is their root.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListProcessesUsing {
    /// The service.
    pub service: ServiceId,
    /// The directory.
    pub directory: PathBuf,
}

impl Request for ListProcessesUsing {
    type Reply = Vec<u32>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Vec<u32>> {
        let real = self.directory.canonicalize().unwrap_or_else(|_| self.directory.clone());
        let is_inside =
            |path: &PathBuf| path.starts_with(&self.directory) || path.starts_with(&real);
        let pids = processes_of(std::slice::from_ref(&self.service))?
            .into_iter()
            .map(|process| process.pid);
        Ok(pids
            .filter(|&pid| has_root(pid, &real.join("root")) || files_of(pid).iter().any(is_inside))
            .collect())
    }
}

fn files_of(pid: u32) -> Vec<PathBuf> {
    let mappings = procfs::mappings(pid, "maps").unwrap_or_default();
    let mut paths = Vec::from_iter(mappings.into_iter().filter_map(procfs::Mapping::file));
    paths.extend(procfs::descriptors(pid).into_iter().flat_map(fs::read_link));
    let command_line = procfs::read(pid, "cmdline");
    let mut words = command_line.split('\0');
    paths.extend(words.next().map(PathBuf::from));
    paths.extend(words.find(|word| !word.starts_with('-')).map(PathBuf::from));
    paths
}

/// Packs the data directory of a service, which may be running, as a gzipped tar archive. The reply is
/// the archive's path until the teardown, or `None` if it would be too large.
#[derive(Debug, Serialize, Deserialize)]
pub struct ArchiveData {
    /// The service.
    pub service: ServiceId,
    /// The largest archive, in bytes.
    pub bytes_max: u64,
}

impl Request for ArchiveData {
    type Reply = Option<PathBuf>;
    const TIME_LIMIT: Duration = COMPRESSION_TIME;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Option<PathBuf>> {
        let data = registered(&self.service)?.owned_store_data()?;
        let path = self.service.record_directory().join("data.tar.gz");
        compress(path, self.bytes_max, |output| with_store_files(|| pack(&data, output)))
    }
}

fn pack(data: &Path, output: &mut dyn Write) -> io::Result<()> {
    let device = fs::metadata(data)?.dev();
    let mut archive = tar::Builder::new(output);
    let mut left_out = vec![data.join("lost+found")];
    files::walk(data, &mut |path, found| {
        let name = Path::new(".").join(path.strip_prefix(data).unwrap_or(path));
        if name.to_string_lossy().starts_with("./.deposed")
            || found.is_dir() && found.dev() != device
        {
            left_out.push(path.to_owned());
        }
        if left_out.iter().any(|directory| path.starts_with(directory)) {
            return Ok(());
        }
        let mut header = tar::Header::new_gnu();
        header.set_metadata(found);
        if found.is_symlink() {
            archive.append_link(&mut header, name, fs::read_link(path)?)
        } else if found.is_dir() {
            archive.append_data(&mut header, name, io::empty())
        } else if found.is_file() {
            // The store may change the file's length meanwhile, but the header has been settled.
            let contents = File::open(path)?.chain(io::repeat(0)).take(found.len());
            archive.append_data(&mut header, name, contents)
        } else {
            Ok(())
        }
    })?;
    archive.finish()
}

/// Compresses the core dumps of a service.
#[derive(Debug, Serialize, Deserialize)]
pub struct FindCoreDumps {
    /// The service.
    pub service: ServiceId,
    /// The largest dump after compression, in bytes.
    pub bytes_max: u64,
}

/// The reply to [`FindCoreDumps`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CoreDumps {
    /// For each dump, the oldest first, the gzipped file. `None` if it is too large.
    pub files: Vec<Option<PathBuf>>,
    /// The kernel's `core_pattern`, if that sends dumps elsewhere.
    pub elsewhere: Option<String>,
}

impl Request for FindCoreDumps {
    type Reply = CoreDumps;
    const TIME_LIMIT: Duration = COMPRESSION_TIME;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<CoreDumps> {
        let mut files = Vec::new();
        for (index, dump) in core_dumps::collect(&registered(&self.service)?)?.iter().enumerate() {
            let path = self.service.record_directory().join(format!("core-{index}.gz"));
            let copy = |output: &mut (dyn Write + Send)| {
                io::copy(&mut File::open(dump)?, output).map(drop)
            };
            files.push(compress(path, self.bytes_max, copy)?);
        }
        Ok(CoreDumps { files, elsewhere: core_dumps::place_of_machine() })
    }
}

/// Writes a gzipped file. Returns its path, or `None` if it would exceed `bytes_max`.
fn compress(
    path: PathBuf,
    bytes_max: u64,
    write: impl FnOnce(&mut (dyn Write + Send)) -> io::Result<()>,
) -> Result<Option<PathBuf>> {
    let attempt = || {
        let file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
        let mut output = GzEncoder::new(Limited { file, left: bytes_max }, Compression::fast());
        write(&mut output)?;
        output.try_finish()
    };
    match attempt() {
        Ok(()) => Ok(Some(path)),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            files::remove(&path).map(|()| None)
        }
        Err(error) => Err(AgentError::at("write", &path)(error)),
    }
}

/// A file that refuses to grow beyond a limit.
struct Limited {
    file: File,
    left: u64,
}

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.left = self.left.checked_sub(bytes.len() as u64).ok_or(io::ErrorKind::FileTooLarge)?;
        self.file.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
