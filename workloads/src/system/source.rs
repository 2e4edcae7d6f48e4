//! Lookup of a system description by name or path.

use std::path::{Path, PathBuf};

use deposed_core::SystemSource;

/// The bundled systems, by name.
static BUNDLED: &[(&str, &str)] = &[
    ("etcd", include_str!("../../systems/etcd.toml")),
    ("galera", include_str!("../../systems/galera.toml")),
    ("kafka", include_str!("../../systems/kafka.toml")),
    ("keepalived", include_str!("../../systems/keepalived.toml")),
    ("minio", include_str!("../../systems/minio.toml")),
    ("mongodb", include_str!("../../systems/mongodb.toml")),
    ("nats", include_str!("../../systems/nats.toml")),
    ("pacemaker", include_str!("../../systems/pacemaker.toml")),
    ("patroni", include_str!("../../systems/patroni.toml")),
    ("patroni-kubernetes", include_str!("../../systems/patroni-kubernetes.toml")),
    ("postgres", include_str!("../../systems/postgres.toml")),
    ("rabbitmq", include_str!("../../systems/rabbitmq.toml")),
    ("redis-sentinel", include_str!("../../systems/redis-sentinel.toml")),
    ("standby", include_str!("../../systems/standby.toml")),
    ("valkey-cluster", include_str!("../../systems/valkey-cluster.toml")),
    ("zookeeper", include_str!("../../systems/zookeeper.toml")),
];

/// A reason why a system cannot be used. No node has been touched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The argument is neither a bundled system nor a path.
    #[error("unknown system `{name}`: use {bundled}, or the path of a system.toml")]
    Unknown {
        /// The argument.
        name: String,
        /// The names of the bundled systems.
        bundled: String,
    },
    /// A file or directory cannot be read.
    #[error("read {}: {reason}", path.display())]
    Unreadable {
        /// The path.
        path: PathBuf,
        /// The operating system's error.
        reason: String,
    },
    /// The file or the options have errors, each in the form `file:line:column: field: message`.
    #[error("{}", .0.join("\n"))]
    Invalid(Vec<String>),
    /// The requested build of the store is not available.
    #[error("{0}")]
    Unavailable(String),
}

impl LoadError {
    pub(super) fn unreadable(path: &Path) -> impl Fn(std::io::Error) -> Self {
        move |error| Self::Unreadable { path: path.to_owned(), reason: error.to_string() }
    }
}

/// Returns the descriptions of all bundled systems.
pub fn bundled_systems() -> Vec<SystemSource> {
    BUNDLED.iter().map(bundled).collect()
}

fn bundled(&(name, text): &(&str, &str)) -> SystemSource {
    SystemSource { label: format!("{name}.toml"), text: text.to_owned(), dir: None }
}

/// Reads a description, given a bundled name, a file, or a directory with a `system.toml`.
///
/// # Errors
/// [`LoadError::Unknown`] if the argument is neither a bundled name nor looks like a path, and
/// [`LoadError::Unreadable`] if the file cannot be read.
pub fn find_system(name_or_path: &str) -> Result<SystemSource, LoadError> {
    if let Some(entry) = BUNDLED.iter().find(|(name, _)| *name == name_or_path) {
        return Ok(bundled(entry));
    }
    let mut path = PathBuf::from(name_or_path);
    if path.is_dir() {
        path.push("system.toml");
    } else if !name_or_path.contains('/') && !name_or_path.ends_with(".toml") {
        let bundled = BUNDLED.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        return Err(LoadError::Unknown { name: name_or_path.into(), bundled });
    }
    let text = std::fs::read_to_string(&path).map_err(LoadError::unreadable(&path))?;
    let absolute = path.canonicalize().map_err(LoadError::unreadable(&path))?;
    let dir = absolute.parent().map(Path::to_path_buf);
    Ok(SystemSource { label: path.display().to_string(), text, dir })
}
