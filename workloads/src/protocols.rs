//! The starting points for the `[client]` of a store that speaks a common protocol.

/// A template for `deposed new --protocol`.
#[derive(Debug)]
pub struct ProtocolTemplate {
    /// The `kind` of its client.
    pub name: &'static str,
    /// The port on which such stores usually serve clients.
    pub port: u16,
    /// The lines below `[client]`.
    pub client: &'static str,
}

macro_rules! template {
    ($name:literal, $port:literal) => {
        ProtocolTemplate {
            name: $name,
            port: $port,
            client: include_str!(concat!("../protocols/", $name, ".toml")),
        }
    };
}

/// The protocols for which deposed has a client.
pub static PROTOCOLS: &[ProtocolTemplate] = &[
    template!("kafka", 9092),
    template!("mongodb", 27017),
    template!("mysql", 3306),
    template!("postgres", 5432),
    template!("redis", 6379),
    template!("redis-cluster", 6379),
    template!("redis-sentinel", 26379),
    template!("s3", 9000),
];
