//! The netfilter queue protocol (`linux/netfilter/nfnetlink_queue.h`): the kernel sends each queued
//! packet to the bound socket and waits for a verdict.

use std::ops::Range;
use std::os::fd::AsFd;
use std::time::Duration;
use std::{fs, io};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::TimeSpec;

use super::netlink::{ACKNOWLEDGE, Answer, Attributes, Netfilter};
use crate::{AgentError, Result};

/// The queue numbers to choose from.
const NUMBERS: Range<u16> = 29_500..29_800;

/// Messages of the subsystem.
const SUBSYSTEM: u16 = 3 << 8;
const PACKET: u16 = SUBSYSTEM;
const VERDICT: u16 = SUBSYSTEM | 1;
const CONFIGURE: u16 = SUBSYSTEM | 2;

/// Attributes of packets and verdicts.
const PACKET_HEADER: u16 = 1;
const VERDICT_HEADER: u16 = 2;
const PAYLOAD: u16 = 10;
const WHOLE_LENGTH: u16 = 13;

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

/// The number of bytes copied per packet. Only its length is of interest.
const HEAD: u32 = 64;

/// Largest packet, and what surrounds it in a message.
const MESSAGE_MAX: usize = (64 << 10) + 512;

/// A packet that waits in the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) queue: u16,
    pub(super) id: u32,
    /// The full length in bytes.
    pub(super) length: u64,
}

/// A connection to the kernel's queues.
pub(super) struct Queues {
    netfilter: Netfilter,
    /// Verdicts that were not sent yet.
    verdicts: Vec<u8>,
    buffer: Vec<u8>,
}

/// Returns the first of `wanted` consecutive queue numbers that are not in use.
pub(super) fn find_free(wanted: u16) -> Result<u16> {
    // The file is missing until some queue has been bound.
    let taken = fs::read_to_string("/proc/net/netfilter/nfnetlink_queue").unwrap_or_default();
    let taken: Vec<u16> =
        taken.lines().filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect();
    NUMBERS
        .step_by(usize::from(wanted))
        .find(|first| !taken.iter().any(|queue| (*first..first + wanted).contains(queue)))
        .ok_or_else(|| AgentError::new("find a queue of packets", "all are in use"))
}

/// Returns the iptables target of a queue. If its holder dies, packets bypass it.
pub(super) fn target(queue: u16) -> String {
    format!("NFQUEUE --queue-num {queue} --queue-bypass")
}

fn number(bytes: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(bytes.get(..4)?.try_into().ok()?))
}

fn parse_packet(answer: Answer<'_>) -> Option<Packet> {
    if answer.kind()? != PACKET {
        return None;
    }
    let (queue, attributes) = answer.body()?;
    let (mut id, mut whole, mut copied) = (None, None, 0);
    for (kind, payload) in attributes {
        match kind {
            PACKET_HEADER => id = number(payload),
            WHOLE_LENGTH => whole = number(payload),
            PAYLOAD => copied = payload.len() as u64,
            _ => {}
        }
    }
    let length = whole.map_or(copied, u64::from);
    Some(Packet { queue, id: id?, length })
}

impl Queues {
    /// Connects to the kernel.
    pub(super) fn open() -> io::Result<Self> {
        let netfilter = Netfilter::open()?;
        setsockopt(&netfilter, sockopt::RcvBufForce, &BUFFER)?;
        Ok(Self { netfilter, verdicts: Vec::new(), buffer: vec![0; MESSAGE_MAX] })
    }

    /// Binds a queue, whose packets then come to this connection.
    pub(super) fn bind(&self, queue: u16) -> io::Result<()> {
        const BIND: u8 = 1;
        const COPY_PACKET: u8 = 2;
        self.configure(queue, Attributes::new().bytes(COMMAND, &[BIND, 0, 0, 0]))?;
        let settings = Attributes::new()
            .bytes(PARAMETERS, &[&HEAD.to_be_bytes()[..], &[COPY_PACKET]].concat())
            .number(LENGTH_MAX, QUEUE_MAX)
            .number(FLAGS, FAIL_OPEN | GSO)
            .number(MASK, FAIL_OPEN | GSO);
        self.configure(queue, settings)
    }

    fn configure(&self, queue: u16, attributes: Attributes) -> io::Result<()> {
        self.netfilter.send(&attributes.message(CONFIGURE, ACKNOWLEDGE, queue))?;
        let mut buffer = vec![0; MESSAGE_MAX];
        // Skip packets from queues that are already bound.
        while let Some(answer) = self.netfilter.receive(&mut buffer)? {
            if let Some(outcome) = answer.outcome() {
                return outcome;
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

    /// Buffers a verdict until [`Queues::flush`].
    pub(super) fn decide(&mut self, queue: u16, id: u32, passes: bool) {
        let header = [u32::from(passes).to_be_bytes(), id.to_be_bytes()].concat();
        let decision = Attributes::new().bytes(VERDICT_HEADER, &header);
        self.verdicts.extend(decision.message(VERDICT, 0, queue));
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
        let packet = Attributes::new()
            .bytes(PACKET_HEADER, &[0, 0, 1, 2, 8, 0, 3])
            .number(WHOLE_LENGTH, 1500)
            .bytes(PAYLOAD, &[0x45, 1, 2, 3, 4]);
        let bytes = packet.message(PACKET, 0, 7301);
        let packet = parse_packet(Answer::new(&bytes)).unwrap();
        let expected = Packet { queue: 7301, id: 258, length: 1500 };
        assert_eq!(packet, expected);
    }

    #[test]
    fn ignores_other_and_truncated_messages() {
        let verdict = Attributes::new().bytes(VERDICT_HEADER, &[0; 8]);
        assert_eq!(parse_packet(Answer::new(&verdict.message(VERDICT, 0, 1))), None);
        let packet = Attributes::new().bytes(PACKET_HEADER, &[0; 7]);
        let packet = packet.message(PACKET, 0, 1);
        for length in 0..packet.len() - 1 {
            assert_eq!(parse_packet(Answer::new(&packet[..length])), None);
        }
    }
}
