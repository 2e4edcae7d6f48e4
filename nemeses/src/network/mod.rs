//! Network faults: partitions and degraded links.

pub(crate) mod firewall;
mod grudge;
mod packets;
mod partition;
mod topology;
mod traffic;

use deposed_history::disturbance::Links;
use firewall::Mode;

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
    ]
}
