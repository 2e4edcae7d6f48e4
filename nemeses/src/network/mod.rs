//! Network faults: partitions and degraded links.

pub(crate) mod firewall;
mod grudge;
mod packets;
mod partition;
pub(crate) mod sockets;
mod topology;

use firewall::Mode;

use crate::kind::{Exclusion, NemesisKind};

pub(crate) fn kinds() -> Vec<NemesisKind> {
    let partition = |name, about, mode| NemesisKind {
        arguments: grudge::Shape::KEYWORDS.to_vec(),
        exclusion: Exclusion::Cluster("firewall"),
        ..NemesisKind::new(name, about, move |args| partition::build(mode, args))
    };
    let packets = NemesisKind::new(
        "packets",
        "lose, delay, duplicate, reorder, corrupt or throttle packets",
        packets::build,
    );
    vec![
        partition(
            "partition",
            "drop packets between nodes, or on one port (@tcp/2380)",
            Mode::Drop,
        ),
        partition("reject", "reset connections between nodes", Mode::Reject),
        partition("flap", "cut and restore links about once a second", Mode::Flap),
        NemesisKind {
            exclusion: Exclusion::Cluster("queues"),
            ..packets.with_options(&packets::OPTIONS)
        },
    ]
}
