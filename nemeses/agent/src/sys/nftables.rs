//! A minimal nftables client over netlink (`linux/netfilter/nf_tables.h`), for `inet` tables.
//!
//! Starting `nft` takes several milliseconds, which would spread the onset of a partition across
//! nodes, and libnftnl cannot be linked into the pure-Rust agent.

use std::io;

use crate::sys::netlink::{ACKNOWLEDGE, Attributes, Netfilter};

/// Message types of the nftables subsystem.
const SUBSYSTEM: u16 = 10;
const NEW_TABLE: u16 = SUBSYSTEM << 8;
const GET_TABLE: u16 = NEW_TABLE | 1;
const DELETE_TABLE: u16 = NEW_TABLE | 2;
const NEW_CHAIN: u16 = NEW_TABLE | 3;
const NEW_RULE: u16 = NEW_TABLE | 6;
const DELETE_RULE: u16 = NEW_TABLE | 8;

/// Message types that delimit a batch.
const BEGIN: u16 = 0x10;
const END: u16 = 0x11;

const EXCLUSIVE: u16 = 0x200;
const CREATE: u16 = 0x400;
const APPEND: u16 = 0x800;

const INET: u8 = 1;

/// Attribute types shared by table, chain and rule messages.
const TABLE: u16 = 1;
const RULE_CHAIN: u16 = 2;
const CHAIN_NAME: u16 = 3;

/// The receive buffer size, enough for an error and the start of the offending message.
const ANSWER_MAX: usize = 8 << 10;

/// A netfilter hook.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Hook {
    /// Packets for local processes.
    Input,
    /// Packets routed to another machine or a container.
    Forward,
}

/// The header that a payload offset is relative to.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Header {
    /// The Ethernet header.
    Link,
    /// The IPv4 or IPv6 header.
    Network,
    /// The TCP, UDP or ICMP header.
    Transport,
}

/// A match or action within a rule.
#[derive(Debug, Clone)]
pub(crate) enum Statement {
    /// Matches the type of the input device, such as `ARPHRD_ETHER`.
    Device(u16),
    /// Matches an address family such as `AF_INET`.
    Family(u8),
    /// Matches a protocol such as `IPPROTO_TCP`.
    Protocol(u8),
    /// Matches bytes at an offset.
    Bytes(Header, u32, Vec<u8>),
    /// Matches if all given bits are set in the byte at an offset.
    Bits(Header, u32, u8),
    /// Counts packets and bytes.
    Count,
    Drop,
    Return,
    Jump(&'static str),
    /// Rejects with a TCP reset.
    Reset,
    /// Rejects with "port unreachable".
    Unreachable,
}

impl Statement {
    /// Encodes the statement as kernel expressions.
    fn expressions(&self) -> Attributes {
        match self {
            Self::Device(kind) => meta(8).and(&is(&kind.to_ne_bytes())),
            Self::Family(family) => meta(15).and(&is(&[*family])),
            Self::Protocol(protocol) => meta(16).and(&is(&[*protocol])),
            Self::Bytes(header, offset, bytes) => {
                load(*header, *offset, bytes.len() as u32).and(&is(bytes))
            }
            Self::Bits(header, offset, bits) => {
                let mask = Attributes::new().number(1, REGISTER).number(2, REGISTER).number(3, 1);
                let mask = mask.nested(4, &value(&[*bits])).nested(5, &value(&[0]));
                load(*header, *offset, 1).and(&expression("bitwise", &mask)).and(&is(&[*bits]))
            }
            Self::Count => expression("counter", &Attributes::new()),
            Self::Drop => verdict(0, None),
            Self::Return => verdict(-5, None),
            Self::Jump(chain) => verdict(-3, Some(chain)),
            Self::Reset => expression("reject", &Attributes::new().number(1, 1)),
            Self::Unreachable => {
                expression("reject", &Attributes::new().number(1, 2).bytes(2, &[1]))
            }
        }
    }
}

/// The register that carries a loaded value to its comparison.
const REGISTER: u32 = 1;

fn expression(name: &str, data: &Attributes) -> Attributes {
    Attributes::new().nested(1, &Attributes::new().text(1, name).nested(2, data))
}

/// Loads packet metadata into the register.
fn meta(key: u32) -> Attributes {
    expression("meta", &Attributes::new().number(1, REGISTER).number(2, key))
}

fn load(header: Header, offset: u32, length: u32) -> Attributes {
    let base = match header {
        Header::Link => 0,
        Header::Network => 1,
        Header::Transport => 2,
    };
    let from = Attributes::new().number(1, REGISTER).number(2, base);
    expression("payload", &from.number(3, offset).number(4, length))
}

/// Compares the register with `bytes`.
fn is(bytes: &[u8]) -> Attributes {
    expression("cmp", &Attributes::new().number(1, REGISTER).number(2, 0).nested(3, &value(bytes)))
}

fn value(bytes: &[u8]) -> Attributes {
    Attributes::new().bytes(1, bytes)
}

fn verdict(code: i32, chain: Option<&str>) -> Attributes {
    let verdict = Attributes::new().number(1, code as u32);
    let verdict = chain.into_iter().fold(verdict, |verdict, chain| verdict.text(2, chain));
    let data = Attributes::new().nested(2, &verdict);
    expression("immediate", &Attributes::new().number(1, 0).nested(2, &data))
}

/// An atomic batch of changes to one table.
pub(crate) struct Transaction {
    table: String,
    messages: Vec<Vec<u8>>,
}

impl Transaction {
    /// Starts an empty batch.
    pub(crate) fn on(table: &str) -> Self {
        Self { table: table.to_owned(), messages: Vec::new() }
    }

    fn push(mut self, kind: u16, flags: u16, attributes: &Attributes) -> Self {
        let table = Attributes::new().text(TABLE, &self.table);
        self.messages.push(table.and(attributes).message(kind, flags, INET, 0));
        self
    }

    /// Creates the table. If it exists, the batch fails with [`io::ErrorKind::AlreadyExists`].
    pub(crate) fn create(self) -> Self {
        self.push(NEW_TABLE, CREATE | EXCLUSIVE, &Attributes::new())
    }

    /// Deletes the table if it exists.
    pub(crate) fn remove(self) -> Self {
        // Creating it first keeps the deletion from failing.
        let created = self.push(NEW_TABLE, CREATE, &Attributes::new());
        created.push(DELETE_TABLE, 0, &Attributes::new())
    }

    /// Adds a regular chain.
    pub(crate) fn chain(self, name: &str) -> Self {
        self.push(NEW_CHAIN, CREATE, &Attributes::new().text(CHAIN_NAME, name))
    }

    /// Adds a base chain with an accept policy that runs before the iptables filter table.
    pub(crate) fn base_chain(self, name: &str, hook: Hook) -> Self {
        const BEFORE_FILTER: i32 = -10;
        const ACCEPT: u32 = 1;
        let number = match hook {
            Hook::Input => 1,
            Hook::Forward => 2,
        };
        let hook = Attributes::new().number(1, number).number(2, BEFORE_FILTER as u32);
        let chain = Attributes::new().text(CHAIN_NAME, name).nested(4, &hook);
        self.push(NEW_CHAIN, CREATE, &chain.number(5, ACCEPT).text(7, "filter"))
    }

    /// Adds a rule to the end of a chain.
    pub(crate) fn rule(self, chain: &str, statements: &[Statement]) -> Self {
        let statements = statements
            .iter()
            .fold(Attributes::new(), |all, statement| all.and(&statement.expressions()));
        let rule = Attributes::new().text(RULE_CHAIN, chain).nested(4, &statements);
        self.push(NEW_RULE, CREATE | APPEND, &rule)
    }

    /// Removes all rules of a chain.
    pub(crate) fn flush(self, chain: &str) -> Self {
        self.push(DELETE_RULE, 0, &Attributes::new().text(RULE_CHAIN, chain))
    }

    /// Applies the batch, or returns the kernel's first error.
    pub(crate) fn commit(self) -> io::Result<()> {
        let delimiter = |kind| Attributes::new().message(kind, 0, libc::AF_UNSPEC as u8, SUBSYSTEM);
        let (begin, end) = (vec![delimiter(BEGIN)], vec![delimiter(END)]);
        // The kernel handles a batch synchronously and always reports errors. Acknowledgements for
        // hundreds of rules would overflow the socket buffer.
        exchange(&[begin, self.messages, end].concat().concat(), 0)
    }
}

/// Returns whether a table exists.
pub(crate) fn has_table(name: &str) -> io::Result<bool> {
    let request = Attributes::new().text(TABLE, name).message(GET_TABLE, ACKNOWLEDGE, INET, 0);
    match exchange(&request, 1) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Sends messages and expects the given number of acknowledgements.
fn exchange(messages: &[u8], acknowledged: usize) -> io::Result<()> {
    let netfilter = Netfilter::open()?;
    netfilter.send(messages)?;
    let mut buffer = vec![0; ANSWER_MAX];
    let mut received = 0;
    while let Some(answer) = netfilter.receive(&mut buffer)? {
        if let Some(outcome) = answer.outcome() {
            outcome?;
            received += 1;
        }
    }
    if received != acknowledged {
        let message = format!("the kernel acknowledged {received} of {acknowledged} messages");
        return Err(io::Error::other(message));
    }
    Ok(())
}
