//! Loop devices that detach automatically.
//!
//! The loopdev-3 crate is not used because it needs bindgen and lacks the atomic `LOOP_CONFIGURE`.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};

use crate::error::LabError;

/// The number of attempts, since another process may take a free device first.
const ATTACH_ATTEMPTS: u32 = 50;

const LOOP_CTL_GET_FREE: libc::c_ulong = 0x4C82;
const LOOP_CONFIGURE: libc::c_ulong = 0x4C0A;
const LO_FLAGS_AUTOCLEAR: u32 = 4;

/// A loop device over a file. The kernel detaches it by itself once it is neither open nor mounted, so that
/// nothing is left behind however a lab ends.
#[derive(Debug)]
pub(crate) struct LoopDevice {
    /// `/dev/loopN`.
    pub(crate) path: PathBuf,
    /// Keeps the device attached until someone has mounted it.
    _open: File,
}

/// `struct loop_config` of `linux/loop.h`, which has 304 bytes. The fields that stay zero are merged.
#[repr(C)]
struct LoopConfig {
    fd: u32,
    block_size: u32,
    /// From `lo_device` to `lo_encrypt_key_size`.
    before_flags: [u8; 52],
    flags: u32,
    /// From `lo_file_name` to `__reserved`.
    after_flags: [u64; 30],
}

impl LoopDevice {
    /// Attaches `image` to a free device.
    pub(crate) fn attach(image: &File) -> Result<LoopDevice, LabError> {
        let control = open("loop-control", "misc", SFlag::S_IFCHR).map_err(no_loop)?;
        for _ in 0..ATTACH_ATTEMPTS {
            let number = ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE, 0).map_err(no_loop)?;
            let name = format!("loop{number}");
            let path = Path::new("/dev").join(&name);
            let device = open(&name, "block", SFlag::S_IFBLK).map_err(no_loop)?;
            match configure(&device, image) {
                Ok(()) => return Ok(LoopDevice { path, _open: device }),
                Err(error) if error.raw_os_error() == Some(libc::EBUSY) => continue,
                Err(error) => return Err(LabError::path("attach a disk image to", &path, error)),
            }
        }
        Err(LabError::path("find a free", "/dev/loop*", io::Error::from_raw_os_error(libc::EBUSY)))
    }
}

/// Opens `/dev/NAME`, a device of the sysfs `class`. Creates the file if only the kernel has the
/// device, as in a container, whose `/dev` is a copy from the time when it started.
fn open(name: &str, class: &str, kind: SFlag) -> io::Result<File> {
    let path = Path::new("/dev").join(name);
    if !path.exists() {
        let numbers = fs::read_to_string(format!("/sys/class/{class}/{name}/dev"))?;
        let (major, minor) = numbers.trim().split_once(':').unwrap_or_default();
        let number = |text: &str| text.parse::<u64>().map_err(io::Error::other);
        let device = makedev(number(major)?, number(minor)?);
        match mknod(&path, kind, Mode::S_IRUSR | Mode::S_IWUSR, device) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    OpenOptions::new().read(true).write(true).open(path)
}

fn no_loop(source: io::Error) -> LabError {
    let fix = "load the module (`modprobe loop`), and run a container privileged";
    LabError::kernel("use loop devices for node disks", fix, source)
}

fn configure(device: &File, image: &File) -> io::Result<()> {
    let config = LoopConfig {
        fd: image.as_raw_fd() as u32,
        block_size: 0,
        before_flags: [0; 52],
        flags: LO_FLAGS_AUTOCLEAR,
        after_flags: [0; 30],
    };
    ioctl(device.as_raw_fd(), LOOP_CONFIGURE, &raw const config as libc::c_ulong).map(drop)
}

fn ioctl(fd: RawFd, request: libc::c_ulong, argument: libc::c_ulong) -> io::Result<libc::c_int> {
    // SAFETY: the two requests made here take nothing, or a pointer to a `LoopConfig` which outlives the call
    // and which the kernel only reads.
    #[expect(unsafe_code, reason = "loop devices are made by ioctl only")]
    let result = unsafe { libc::ioctl(fd, request as _, argument) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
