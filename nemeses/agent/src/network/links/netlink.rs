//! A minimal nfnetlink client (`linux/netfilter/nfnetlink.h`). The nfq crate hides its socket, so it
//! can neither wait with a time limit nor enlarge the receive buffer.
//!
//! The kernel processes requests synchronously, so responses are available as soon as a send
//! returns.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, sendto,
    socket,
};

use crate::sys::sockets::{attributes, field};

/// `NLMSG_ERROR`, which carries 0 or a negated errno.
const ERROR: u16 = 2;

const REQUEST: u16 = 1;

/// `NLM_F_ACK`: requests a response on success too.
pub(super) const ACKNOWLEDGE: u16 = 4;

/// The sizes of `nlmsghdr` and of the `nfgenmsg` that follows it.
const NETLINK_HEADER: usize = 16;
const NETFILTER_HEADER: usize = 4;

/// A connection to netfilter.
pub(super) struct Netfilter(OwnedFd);

impl Netfilter {
    pub(super) fn open() -> io::Result<Self> {
        let socket = socket(
            AddressFamily::Netlink,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::NetlinkNetFilter,
        )?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        Ok(Self(socket))
    }

    pub(super) fn send(&self, messages: &[u8]) -> io::Result<()> {
        let kernel = NetlinkAddr::new(0, 0);
        sendto(self.0.as_raw_fd(), messages, &kernel, MsgFlags::empty())?;
        Ok(())
    }

    /// Receives a message without blocking, truncated to the size of `buffer`.
    pub(super) fn receive<'a>(&self, buffer: &'a mut [u8]) -> nix::Result<Option<Answer<'a>>> {
        match recv(self.0.as_raw_fd(), buffer, MsgFlags::MSG_DONTWAIT) {
            Ok(length) => Ok(Some(Answer(&buffer[..length]))),
            Err(Errno::EAGAIN) => Ok(None),
            Err(errno) => Err(errno),
        }
    }
}

impl AsFd for Netfilter {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// A message from the kernel.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answer<'a>(pub(super) &'a [u8]);

impl<'a> Answer<'a> {
    /// Returns the result of a request, if this is an acknowledgement.
    pub(super) fn outcome(&self) -> Option<io::Result<()>> {
        if self.kind()? != ERROR {
            return None;
        }
        Some(match field(self.0, NETLINK_HEADER).map_or(-libc::EPROTO, i32::from_ne_bytes) {
            0 => Ok(()),
            code => Err(io::Error::from_raw_os_error(-code)),
        })
    }

    pub(super) fn kind(&self) -> Option<u16> {
        Some(u16::from_ne_bytes(self.0.get(4..6)?.try_into().ok()?))
    }

    /// Returns the resource id and the attributes.
    pub(super) fn body(&self) -> Option<(u16, impl Iterator<Item = (u16, &'a [u8])>)> {
        let length = u32::from_ne_bytes(self.0.get(..4)?.try_into().ok()?) as usize;
        let body = self.0.get(NETLINK_HEADER..length)?;
        let resource = u16::from_be_bytes(body.get(2..NETFILTER_HEADER)?.try_into().ok()?);
        Some((resource, attributes(&body[NETFILTER_HEADER..])))
    }
}

/// Attributes under construction.
#[derive(Debug, Clone, Default)]
pub(super) struct Attributes(Vec<u8>);

impl Attributes {
    pub(super) fn bytes(mut self, kind: u16, payload: &[u8]) -> Self {
        self.0.extend((4 + payload.len() as u16).to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(payload);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    /// Appends a big-endian integer.
    pub(super) fn number(self, kind: u16, number: u32) -> Self {
        self.bytes(kind, &number.to_be_bytes())
    }

    /// Encodes a request with these attributes.
    pub(super) fn message(self, kind: u16, flags: u16, resource: u16) -> Vec<u8> {
        let length = (NETLINK_HEADER + NETFILTER_HEADER + self.0.len()) as u32;
        let mut bytes = length.to_ne_bytes().to_vec();
        bytes.extend(kind.to_ne_bytes());
        bytes.extend((REQUEST | flags).to_ne_bytes());
        bytes.extend([0; 8]);
        bytes.extend([libc::AF_UNSPEC as u8, 0]);
        bytes.extend(resource.to_be_bytes());
        bytes.extend(self.0);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_round_trip_and_truncation_is_detected() {
        let message = Attributes::default().bytes(7, b"abc").number(9, 258).message(5, 0, 29_501);
        let answer = Answer(&message);
        let (resource, read) = answer.body().unwrap();
        assert_eq!(resource, 29_501);
        let read: Vec<(u16, Vec<u8>)> = read.map(|(kind, text)| (kind, text.to_vec())).collect();
        assert_eq!(read, [(7, b"abc".to_vec()), (9, vec![0, 0, 1, 2])]);
        assert!(Answer(&message[..message.len() - 1]).body().is_none());
        assert_eq!(Answer(&message).outcome().map(|outcome| outcome.is_ok()), None);
    }
}
