//! The netfilter queue protocol (`linux/netfilter/nfnetlink_queue.h`): the kernel sends each queued
//! packet to the bound socket and waits for a verdict.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::TimeSpec;

use super::netlink::{ACKNOWLEDGE, Answer, Attributes, Netfilter};
use super::packet::{Headers, Packet};
use crate::Mac;

/// The number of deposed's queue.
const NUMBER: u16 = 29_500;

/// Messages of the subsystem.
const SUBSYSTEM: u16 = 3 << 8;
const PACKET: u16 = SUBSYSTEM;
const VERDICT: u16 = SUBSYSTEM | 1;
const CONFIGURE: u16 = SUBSYSTEM | 2;

/// Attributes of packets and verdicts.
const PACKET_HEADER: u16 = 1;
const VERDICT_HEADER: u16 = 2;
const HARDWARE_ADDRESS: u16 = 9;
const PAYLOAD: u16 = 10;
const WHOLE_LENGTH: u16 = 13;

/// The hook through which packets leave.
const POST_ROUTING: u8 = 4;

/// Attributes of a configuration.
const COMMAND: u16 = 1;
const PARAMETERS: u16 = 2;
const LENGTH_MAX: u16 = 3;
const MASK: u16 = 4;
const FLAGS: u16 = 5;

/// Flags to accept packets on overflow, and to queue GSO packets unsegmented.
const FAIL_OPEN: u32 = 1;
const GSO: u32 = 4;

const QUEUE_MAX: u32 = 1 << 16;

/// The size of the socket's receive buffer, in bytes.
const BUFFER: usize = 32 << 20;

/// The number of bytes copied per packet, which is enough for its headers.
const HEAD: u32 = 96;

/// The size of the verdicts that are sent together, in bytes. It is far below a socket's send buffer.
const VERDICTS_MAX: usize = 8 << 10;

/// Largest packet, and what surrounds it in a message.
const MESSAGE_MAX: usize = (64 << 10) + 512;

/// A connection to the kernel's queue.
pub(super) struct Queue {
    netfilter: Netfilter,
    /// Verdicts that were not sent yet.
    verdicts: Vec<u8>,
    buffer: Vec<u8>,
}

/// Returns the iptables target of the queue. If the forwarder dies, packets bypass it.
pub(super) fn target() -> String {
    format!("NFQUEUE --queue-num {NUMBER} --queue-bypass")
}

fn number(bytes: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(bytes.get(..4)?.try_into().ok()?))
}

fn parse_packet(answer: Answer<'_>) -> Option<Packet> {
    if answer.kind()? != PACKET {
        return None;
    }
    let (_, attributes) = answer.body()?;
    let attributes = Vec::from_iter(attributes);
    let attribute = |wanted| Some(attributes.iter().find(|(kind, _)| *kind == wanted)?.1);
    let header = attribute(PACKET_HEADER)?;
    let head = attribute(PAYLOAD).unwrap_or_default();
    let length = attribute(WHOLE_LENGTH).and_then(number).map_or(head.len() as u64, u64::from);
    let mac = attribute(HARDWARE_ADDRESS).and_then(|address| address.get(4..10)?.try_into().ok());
    Some(Packet {
        id: number(header)?,
        length,
        is_outgoing: *header.get(6)? == POST_ROUTING,
        sender_mac: mac.map(Mac),
        headers: Headers::parse(head, length),
    })
}

impl Queue {
    /// Binds the queue, whose packets then come to this connection.
    pub(super) fn bind() -> io::Result<Self> {
        const BIND: u8 = 1;
        const COPY_PACKET: u8 = 2;
        let netfilter = Netfilter::open()?;
        // The root of a user namespace cannot exceed the machine's limit.
        setsockopt(&netfilter, sockopt::RcvBufForce, &BUFFER)
            .or_else(|_| setsockopt(&netfilter, sockopt::RcvBuf, &BUFFER))?;
        let mut queue = Self { netfilter, verdicts: Vec::new(), buffer: vec![0; MESSAGE_MAX] };
        queue.configure(Attributes::default().bytes(COMMAND, &[BIND, 0, 0, 0]))?;
        let settings = Attributes::default()
            .bytes(PARAMETERS, &[&HEAD.to_be_bytes()[..], &[COPY_PACKET]].concat())
            .number(LENGTH_MAX, QUEUE_MAX)
            .number(FLAGS, FAIL_OPEN | GSO)
            .number(MASK, FAIL_OPEN | GSO);
        queue.configure(settings)?;
        Ok(queue)
    }

    fn configure(&mut self, attributes: Attributes) -> io::Result<()> {
        self.netfilter.send(&attributes.message(CONFIGURE, ACKNOWLEDGE, NUMBER))?;
        while let Some(answer) = self.netfilter.receive(&mut self.buffer)? {
            if let Some(outcome) = answer.outcome() {
                return outcome;
            }
            // The rules of an earlier forwarder's faults may still be there.
            if let Some(packet) = parse_packet(answer) {
                self.decide(packet.id, true)?;
            }
        }
        Err(io::Error::other("the kernel does not answer"))
    }

    /// The next packet, if there is one.
    pub(super) fn next(&mut self) -> io::Result<Option<Packet>> {
        loop {
            match self.netfilter.receive(&mut self.buffer) {
                Ok(None) => return Ok(None),
                Ok(Some(answer)) => {
                    if let Some(packet) = parse_packet(answer) {
                        return Ok(Some(packet));
                    }
                }
                // Some packets did not fit into the buffer; they have passed.
                Err(Errno::ENOBUFS | Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    /// Waits for a packet, but not for longer than `within`.
    pub(super) fn wait(&self, within: Duration) -> io::Result<()> {
        let mut ready = [PollFd::new(self.netfilter.as_fd(), PollFlags::POLLIN)];
        match ppoll(&mut ready, Some(TimeSpec::from_duration(within)), None) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Gives a verdict, which may stay in a buffer until [`Queue::flush`].
    pub(super) fn decide(&mut self, id: u32, passes: bool) -> io::Result<()> {
        let header = [u32::from(passes).to_be_bytes(), id.to_be_bytes()].concat();
        let decision = Attributes::default().bytes(VERDICT_HEADER, &header);
        self.verdicts.extend(decision.message(VERDICT, 0, NUMBER));
        if self.verdicts.len() >= VERDICTS_MAX { self.flush() } else { Ok(()) }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        if self.verdicts.is_empty() {
            return Ok(());
        }
        let sent = self.netfilter.send(&self.verdicts);
        self.verdicts.clear();
        sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_packets_with_their_full_length() {
        let packet = Attributes::default()
            .bytes(PACKET_HEADER, &[0, 0, 1, 2, 8, 0, 3])
            .number(WHOLE_LENGTH, 1500)
            .bytes(PAYLOAD, &[0x45, 1, 2, 3, 4]);
        let bytes = packet.message(PACKET, 0, 7301);
        let packet = parse_packet(Answer(&bytes)).unwrap();
        let expected =
            Packet { id: 258, length: 1500, is_outgoing: false, sender_mac: None, headers: None };
        assert_eq!(packet, expected);
    }

    #[test]
    fn ignores_other_and_truncated_messages() {
        let verdict = Attributes::default().bytes(VERDICT_HEADER, &[0; 8]);
        assert_eq!(parse_packet(Answer(&verdict.message(VERDICT, 0, 1))), None);
        let packet = Attributes::default().bytes(PACKET_HEADER, &[0; 7]);
        let packet = packet.message(PACKET, 0, 1);
        for length in 0..packet.len() - 1 {
            assert_eq!(parse_packet(Answer(&packet[..length])), None);
        }
    }
}
