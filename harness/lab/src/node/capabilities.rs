//! Linux capabilities dropped on nodes.
//!
//! The clock, kernel modules, reboot and raw devices are not namespaced, so init removes access to
//! them from its bounding set before starting anything. Network administration, mounts, signals and
//! ptrace remain, because faults need them.

use nix::errno::Errno;

use crate::error::{Context, LabError};

const MKNOD: u8 = 27;

/// The capabilities that a node lacks: the bit in `CapEff` of `/proc/PID/status`, and the name.
pub const DROPPED: &[(u8, &str)] = &[
    (16, "CAP_SYS_MODULE"),
    (17, "CAP_SYS_RAWIO"),
    (20, "CAP_SYS_PACCT"),
    (22, "CAP_SYS_BOOT"),
    (25, "CAP_SYS_TIME"),
    (26, "CAP_SYS_TTY_CONFIG"),
    (MKNOD, "CAP_MKNOD"),
    (32, "CAP_MAC_OVERRIDE"),
    (33, "CAP_MAC_ADMIN"),
    (34, "CAP_SYSLOG"),
    (35, "CAP_WAKE_ALARM"),
    (36, "CAP_BLOCK_SUSPEND"),
];

/// The bits of [`DROPPED`], to be tested against `CapEff`.
pub fn dropped_mask() -> u64 {
    DROPPED.iter().map(|(bit, _)| 1 << bit).sum()
}

/// Header of capset(2), version 3.
#[repr(C)]
struct Header {
    version: u32,
    pid: i32,
}

/// One of the two halves (bits 0-31, 32-63) of capset(2)'s data.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Half {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

const VERSION_3: u32 = 0x2008_0522;

/// Irreversibly drops [`DROPPED`] for this process and its descendants, except `CAP_MKNOD` if it `keeps_mknod`.
pub(crate) fn drop_dangerous(keeps_mknod: bool) -> Result<(), LabError> {
    let mask = dropped_mask() & !(u64::from(keeps_mknod) << MKNOD);
    for &(bit, name) in DROPPED.iter().filter(|(bit, _)| mask & (1 << bit) != 0) {
        // SAFETY: PR_CAPBSET_DROP takes one integer and touches no memory.
        #[expect(unsafe_code, reason = "prctl has no safe wrapper for the bounding set")]
        let result =
            unsafe { libc::prctl(libc::PR_CAPBSET_DROP, libc::c_ulong::from(bit), 0, 0, 0) };
        // EINVAL: a kernel that does not know this capability cannot grant it either.
        match Errno::result(result) {
            Ok(_) | Err(Errno::EINVAL) => {}
            Err(error) => return Err(error).context(format!("drop {name}")),
        }
    }
    let header = Header { version: VERSION_3, pid: 0 };
    let mut halves = [Half::default(); 2];
    // SAFETY: both pointers are to live values of the layout which version 3 of the call defines.
    #[expect(unsafe_code, reason = "capget and capset have no safe wrapper")]
    let result = unsafe { libc::syscall(libc::SYS_capget, &raw const header, halves.as_mut_ptr()) };
    Errno::result(result).context("read init's capabilities")?;
    for (half, bits) in halves.iter_mut().zip([mask as u32, (mask >> 32) as u32]) {
        half.effective &= !bits;
        half.permitted &= !bits;
        half.inheritable = 0;
    }
    // SAFETY: as above.
    #[expect(unsafe_code, reason = "capget and capset have no safe wrapper")]
    let result = unsafe { libc::syscall(libc::SYS_capset, &raw const header, halves.as_ptr()) };
    Errno::result(result).context("drop init's capabilities")?;
    Ok(())
}
