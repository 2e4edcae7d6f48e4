//! Presets: named sets of faults with their own timing, such as `--faults storm`.

use std::time::Duration;

use deposed_core::TargetBias;

/// A named set of faults that run independently of each other.
pub struct Preset {
    /// The name.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// The fault specifications.
    pub faults: &'static [&'static str],
    /// The default mean time between injections of each fault.
    pub interval: Duration,
    /// The default mean duration of an injection.
    pub duration: Duration,
    /// The target of every injection, or `None` to rotate as the default schedule does.
    pub(crate) bias: Option<TargetBias>,
}

impl Preset {
    /// All presets.
    pub const ALL: [Self; 3] = [
        Self {
            name: "storm",
            about: "frequent, overlapping partitions, kills and pauses on any nodes",
            faults: &["partition", "kill", "pause"],
            interval: Duration::from_secs(5),
            duration: Duration::from_secs(3),
            bias: Some(TargetBias::Any),
        },
        Self {
            name: "calm",
            about: "infrequent partitions, kills and pauses, with time to recover",
            faults: &["partition", "kill", "pause"],
            interval: Duration::from_secs(45),
            duration: Duration::from_secs(5),
            bias: None,
        },
        Self {
            name: "leader-hunt",
            about: "repeatedly partition, kill and pause the current leader",
            faults: &["partition:primaries", "kill:primaries", "pause:primaries"],
            interval: Duration::from_secs(8),
            duration: Duration::from_secs(4),
            bias: Some(TargetBias::Leader),
        },
    ];

    /// Looks up a preset by name.
    pub fn named(name: &str) -> Option<&'static Self> {
        const { &Self::ALL }.iter().find(|preset| preset.name == name.trim())
    }
}
