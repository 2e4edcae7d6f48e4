//! Giving a traced process a descriptor of a file of the host.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use nix::errno::Errno;

use super::error::Error;
use super::tracee::{Borrowed, failed};
use crate::clock::time_field::read_word;
use crate::member::Container;
use crate::sys::ptrace;

/// Opens a file for reading in a thread's process, which has writable memory at `scratch`.
pub(super) fn open(thread: &mut Borrowed, path: &Path, scratch: u64) -> Result<u64, Error> {
    if Container::current().is_some() {
        return pass(thread, path, scratch);
    }
    thread.write(scratch, &[path.as_os_str().as_encoded_bytes(), &[0]].concat())?;
    let flags = (libc::O_RDONLY | libc::O_CLOEXEC) as u64;
    thread.system_call("openat", libc::SYS_openat, &[libc::AT_FDCWD as u64, scratch, flags])
}

/// No path leads from a container to the file, and nothing is to be left in it. So the process makes a pair of
/// sockets, the agent sends the descriptor through one, and the process receives it from the other.
fn pass(thread: &mut Borrowed, path: &Path, scratch: u64) -> Result<u64, Error> {
    let (pid, tid) = (thread.pid, thread.tid);
    let read = |at| read_word(tid, at).map(i64::cast_unsigned).ok_or(Error::Gone { pid });
    let kind = (libc::SOCK_DGRAM | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK) as u64;
    let arguments = [libc::AF_UNIX as u64, kind, 0, scratch];
    thread.system_call("socketpair", libc::SYS_socketpair, &arguments)?;
    let pair = read(scratch)?;
    let [sender, receiver] = [pair >> 32, u64::from(pair as u32)];
    let mut transfer = || {
        let failed = failed(pid, "pass the clock page into a container");
        let socket = ptrace::duplicate_descriptor(tid, sender).map_err(&failed)?;
        File::open(path).and_then(|file| send(&socket, &file)).map_err(&failed)?;
        let header_at = scratch + size_of::<Rights>() as u64;
        thread.write(scratch, rights(-1).map(u64::to_le_bytes).as_flattened())?;
        thread.write(header_at, header(scratch).map(u64::to_le_bytes).as_flattened())?;
        let arguments = [receiver, header_at, libc::MSG_CMSG_CLOEXEC as u64];
        thread.system_call("recvmsg", libc::SYS_recvmsg, &arguments)?;
        // A security policy drops the descriptor without an error.
        let received = read(header_at - 8)? as i32;
        received.try_into().map_err(|_| failed(io::ErrorKind::PermissionDenied.into()))
    };
    let received = transfer();
    for socket in [sender, receiver] {
        thread.system_call("close", libc::SYS_close, &[socket])?;
    }
    received
}

/// A `struct cmsghdr` and one descriptor, as little-endian words.
type Rights = [u64; 3];

const fn rights(descriptor: i32) -> Rights {
    [20, libc::SOL_SOCKET as u64 | (libc::SCM_RIGHTS as u64) << 32, descriptor as u64]
}

/// Returns the `struct msghdr` of a message that has nothing but the [`Rights`] at an address.
const fn header(rights_at: u64) -> [u64; 7] {
    [0, 0, 0, 0, rights_at, size_of::<Rights>() as u64, 0]
}

#[expect(unsafe_code, reason = "the message has the same raw form on both sides")]
fn send(socket: &File, file: &File) -> io::Result<()> {
    let rights = rights(file.as_raw_fd());
    let header = header(rights.as_ptr() as u64);
    // SAFETY: the kernel only reads the two arrays, which outlive the call.
    Errno::result(unsafe { libc::sendmsg(socket.as_raw_fd(), header.as_ptr().cast(), 0) })?;
    Ok(())
}
