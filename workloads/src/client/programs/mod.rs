//! The bundled client programs: those whose drivers are too heavy to build with deposed.
//!
//! Each is written in Python, on the driver that the store's vendor recommends, as Debian packages it. A
//! description selects one by its `kind`, like a client that is built in.

use std::net::SocketAddr;

use deposed_core::{OpSet, RETRIES_SETTING};

/// A client program that is part of deposed.
#[derive(Debug)]
pub(crate) struct BundledProgram {
    /// The value of `client.kind` that selects it.
    pub(crate) name: &'static str,
    pub(crate) supports: &'static [&'static str],
    /// The keys that it accepts in `client.settings`.
    pub(crate) settings: &'static [&'static str],
    /// The setting that confines all its writes.
    pub(crate) namespace: &'static str,
    /// The Debian package of its driver.
    pub(crate) package: &'static str,
    source: &'static str,
}

#[rustfmt::skip]
pub(crate) static PROGRAMS: &[BundledProgram] = &[
    BundledProgram {
        name: "kafka",
        supports: &[
            "stream-send", "stream-poll", "stream-commit", "stream-read", "stream-txn", "stream-abort",
            "stream-begin", "stream-end",
        ],
        settings: &[
            "prefix", "replicas", "acks", "idempotence", "isolation", "user", "password", "mechanism", "ca_file",
            RETRIES_SETTING,
        ],
        namespace: "prefix",
        package: "python3-confluent-kafka",
        source: include_str!("kafka.py"),
    },
    BundledProgram {
        name: "mongodb",
        supports: &[
            "read", "write", "cas", "delete", "read-text", "write-text", "append", "set-add", "set-read",
            "counter-add", "counter-read", "enqueue", "dequeue", "ack", "list-txn", "range-txn", "rollback-txn",
            "remove-txn", "replica-txn", "register-txn", "bank-transfer", "bank-read",
        ],
        settings: &[
            "database", "user", "password", "auth_database", "ca_file", "write_concern", "journal",
            "reads", "read_concern", "transaction_read_concern", "certain_errors", RETRIES_SETTING,
        ],
        namespace: "database",
        package: "python3-pymongo",
        source: include_str!("mongodb.py"),
    },
    BundledProgram {
        name: "s3",
        supports: &[
            "read", "write", "cas", "delete", "read-text", "write-text", "append", "set-add", "set-read",
            "counter-add", "counter-read",
        ],
        settings: &[
            "bucket", "prefix", "region", "access_key", "secret_key", "ca_file", "certain_errors", RETRIES_SETTING,
        ],
        namespace: "prefix",
        package: "python3-botocore",
        source: include_str!("s3.py"),
    },
];

impl BundledProgram {
    /// Returns the command that runs it against a port of its node, giving each of the `declared`
    /// operations `timeout_ms`.
    pub(crate) fn command(
        &self,
        addr: SocketAddr,
        timeout_ms: u128,
        declared: &OpSet,
    ) -> Vec<String> {
        let source = [crate::PYTHON_CLIENT, include_str!("common.py"), self.source].join("\n");
        // Another Python in the PATH would not find Debian's packages.
        let python = ["/usr/bin/python3".into(), "-c".into(), source];
        let arguments = [
            addr.ip().to_string(),
            addr.port().to_string(),
            timeout_ms.to_string(),
            Vec::from_iter(declared.iter().map(String::as_str)).join(","),
        ];
        python.into_iter().chain(arguments).collect()
    }
}
