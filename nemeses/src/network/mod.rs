//! Network faults. Any number of them can be active at once, also on the same link.

mod clients;
pub(crate) mod firewall;
mod grudge;
pub(crate) mod isolation;
pub(crate) mod latency;
mod links;
mod packets;
mod partition;
mod regions;
mod services;
mod storm;
mod topology;
mod traffic;

use clients::ClientFault;
use deposed_core::STORM_FAULT;
use deposed_history::Disturbance;
use deposed_history::disturbance::{Links, Processes};
use partition::Mode;
pub(crate) use regions::StandingDelays;

use crate::kind::{Abilities, NemesisKind};
use deposed_core::PartitionShape::{Bridge, Halves, MajoritiesRing, OneWay};

pub(crate) fn kinds() -> Vec<NemesisKind> {
    let on_links = |shapes| Abilities { hits_links: true, shapes, ..Abilities::default() };
    let partition = |name, about, mode| NemesisKind {
        targets: grudge::Shape::KEYWORDS.to_vec(),
        disturbance: Links::Cut.into(),
        abilities: on_links(match mode {
            Mode::Drop => vec![Halves, Bridge, MajoritiesRing, OneWay],
            Mode::Delay => vec![OneWay],
            Mode::Reject => Vec::new(),
        }),
        ..NemesisKind::new(name, about, move |args| partition::build(mode, args))
    };
    let packets =
        NemesisKind::new("packets", "lose, delay, reorder or throttle packets", packets::build);
    let on_client_links = |name, about, fault| {
        let links = match fault {
            ClientFault::Partition => Links::ClientsCutOff,
            ClientFault::LateRequests | ClientFault::LostReplies => Links::ClientsUnanswered,
        };
        NemesisKind::new(name, about, move |args| clients::build(fault, args))
            .causing(links)
            .on_any_nodes()
    };
    vec![
        partition(
            "partition",
            "drop packets between nodes, or only those of some ports or services",
            Mode::Drop,
        ),
        partition("reject", "reset connections between nodes", Mode::Reject),
        partition("delay", "keep packets back, and deliver them when healed", Mode::Delay),
        NemesisKind {
            disturbance: Links::Degraded.into(),
            abilities: on_links(Vec::new()),
            ..packets.with_options(&packets::OPTIONS)
        },
        on_client_links(
            "client-partition",
            "cut the clients off from nodes",
            ClientFault::Partition,
        )
        .with_options(&clients::PARTITION_OPTIONS),
        on_client_links(
            "late-requests",
            "keep the clients' requests back, and deliver them when healed",
            ClientFault::LateRequests,
        ),
        on_client_links(
            "lost-replies",
            "let requests take effect, but drop their replies",
            ClientFault::LostReplies,
        ),
        NemesisKind::new(
            STORM_FAULT,
            "let each node close and open its links, and restart the store in mid-election",
            storm::build,
        )
        .with_options(&storm::OPTIONS)
        .causing(Disturbance { processes: Processes::KilledRepeatedly, ..Links::Stormy.into() }),
    ]
}
