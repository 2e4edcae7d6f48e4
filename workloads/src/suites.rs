//! The bundled suite files.

/// The name and TOML text of each bundled suite.
pub const SUITES: [(&str, &str); 4] = [
    ("smoke", include_str!("../suites/smoke.toml")),
    ("nightly", include_str!("../suites/nightly.toml")),
    ("track-record", include_str!("../suites/track-record.toml")),
    ("protections", include_str!("../suites/protections.toml")),
];
