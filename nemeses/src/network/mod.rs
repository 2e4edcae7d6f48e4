//! Network faults: partitions and degraded links.

pub(crate) mod firewall;
mod grudge;
mod packets;
mod partition;
pub(crate) mod sockets;
mod topology;
mod traffic;

use deposed_history::disturbance::Links;
use firewall::Mode;

use crate::kind::{Exclusion, NemesisKind, Usage};

/// The partitions that do not merely cut off one node or one link.
const SHAPES: &[&str] = &["halves", "bridge", "majorities-ring", "one-way"];

pub(crate) fn kinds() -> Vec<NemesisKind> {
    let partition = |name, about, mode| NemesisKind {
        arguments: grudge::Shape::KEYWORDS.to_vec(),
        disturbance: Links::Cut.into(),
        usage: Usage::Links(match mode {
            Mode::Drop => SHAPES,
            Mode::Delay => &["one-way"],
            Mode::Reject => &[],
        }),
        exclusion: Exclusion::Cluster("firewall"),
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
            usage: Usage::Links(&[]),
            exclusion: Exclusion::Cluster("queues"),
            ..packets.with_options(&packets::OPTIONS)
        },
    ]
}
