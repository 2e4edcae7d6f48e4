//! The ports of a container, and which of them is for clients.
//!
//! A Compose file does not say that. It publishes ports for its author's machine, often those of a web
//! page or of one replica only, and leaves the rest to the settings and to the image.

use deposed_core::ServicePort;
use indexmap::IndexSet;
use regex::Regex;
use serde_json::Value;

use super::syntax::{Service, text};

/// The ports on which well-known protocols of stores serve clients by default.
const CLIENT_PORTS: [u16; 33] = [
    2181, 2379, 3000, 3301, 3306, 4000, 4001, 4222, 4500, 5432, 5433, 5672, 5701, 5984, 6333, 6379,
    6650, 7687, 8087, 8123, 8200, 8500, 8529, 9000, 9042, 9080, 9092, 9200, 10800, 11211, 26257,
    27017, 28015,
];

/// The ports of one container, by where they are named.
#[derive(Clone, Default)]
pub(super) struct Ports {
    /// The value of a setting such as `--port`.
    main: Option<u16>,
    /// Those under `ports` and `expose`.
    pub(super) declared: Vec<ServicePort>,
    /// Those that follow one of its own addresses in a setting.
    addressed: Vec<ServicePort>,
}

impl Ports {
    /// Finds the ports of a service, whose container has the names `hosts`. `settings` has its command,
    /// its variables as lines `NAME=VALUE`, and its files.
    pub(super) fn of(
        service: &Service,
        image: &str,
        hosts: &[&str],
        settings: &str,
        omissions: &mut Vec<String>,
    ) -> Self {
        let numbers = |pattern: &str| -> Vec<u16> {
            let pattern = Regex::new(pattern).expect("the pattern is valid");
            pattern.captures_iter(settings).filter_map(|found| found[1].parse().ok()).collect()
        };
        let hosts = Vec::from_iter(hosts.iter().map(|host| regex::escape(host))).join("|");
        // In the image `redis`, REDIS_PORT is its own port, unless REDIS_HOST names a peer.
        let is_own = |word: &&str| !settings.contains(&format!("\n{}_HOST=", word.to_uppercase()));
        let words = image.split(|c: char| !c.is_ascii_alphabetic());
        let products =
            Vec::from_iter(words.filter(|word| !word.is_empty() && is_own(word))).join("|");
        let main = format!(
            r"(?im)(?:(?:^| )--?|^|(?:^|_)(?:{products})_|client_?)port(?:_number)?[ =](\d+)\b"
        );
        let mut ports = Self {
            main: numbers(&main).first().copied().filter(|&port| port > 0),
            addressed: numbers(&format!(
                r#"(?:[ =,"']|://|@)(?:{hosts}|0\.0\.0\.0|\[::\])?:(\d{{3,5}})\b"#
            ))
            .into_iter()
            .map(ServicePort::Tcp)
            .collect(),
            ..Self::default()
        };
        for entry in service.ports.iter().chain(&service.expose) {
            let text = mapping(entry);
            match parse(&text) {
                Some(port) => ports.declared.push(port),
                None => omissions.push(format!("the ports {text}")),
            }
        }
        ports
    }

    /// Returns whether two containers declare a common port, or either declares none.
    pub(super) fn may_match(&self, other: &Self) -> bool {
        let shares_port = self.declared.iter().any(|port| other.declared.contains(port));
        shares_port || self.declared.is_empty() || other.declared.is_empty()
    }

    /// Returns the port that has the place here which `port` has among those of a `model` replica.
    fn counterpart(&self, model: &Self, port: ServicePort) -> Option<u16> {
        if self.declared.contains(&port) {
            return Some(port.number());
        }
        let lists = [(&model.declared, &self.declared), (&model.addressed, &self.addressed)];
        let mut alike = lists.into_iter().filter(|(theirs, own)| theirs.len() == own.len());
        alike.find_map(|(theirs, own)| {
            Some(own[theirs.iter().position(|&one| one == port)?].number())
        })
    }
}

/// The ports of a tier.
pub(super) struct TierPorts {
    pub(super) all: IndexSet<ServicePort>,
    /// The clients' port of each replica. Empty if no TCP port is known.
    pub(super) clients: Vec<u16>,
    /// Whether nothing favors that port over another, or only some replicas are known to have it.
    pub(super) is_guess: bool,
}

impl TierPorts {
    /// Combines the ports of the replicas with those that their image exposes.
    pub(super) fn of(replicas: &[&Ports], exposed: &[String]) -> Self {
        let mut all = IndexSet::from_iter(replicas.iter().flat_map(|one| &one.declared).copied());
        all.extend(replicas.iter().filter_map(|one| one.main).map(ServicePort::Tcp));
        all.extend(replicas.iter().flat_map(|one| &one.addressed));
        let exposed = Vec::from_iter(exposed.iter().filter_map(|text| parse(text)));
        all.extend(&exposed);

        let model = replicas[0];
        let tcp = all.iter().copied().filter(|port| matches!(port, ServicePort::Tcp(_)));
        let is_on_all = |port: ServicePort| {
            exposed.contains(&port)
                || replicas.iter().all(|one| one.counterpart(model, port).is_some())
        };
        let is_known = |port: ServicePort| CLIENT_PORTS.contains(&port.number());
        let rank = |&port: &ServicePort| {
            (!is_known(port), !is_on_all(port), !model.declared.contains(&port))
        };
        let Some(best) = tcp.clone().min_by_key(rank) else {
            return Self { all, clients: Vec::new(), is_guess: false };
        };
        let has_rival = tcp.filter(|port| rank(port) == rank(&best)).count() > 1;
        let is_guess = model.main.is_none() && (has_rival || !is_known(best) && !is_on_all(best));
        let of_replica =
            |one: &&Ports| one.main.or(one.counterpart(model, best)).unwrap_or(best.number());
        let clients = replicas.iter().map(of_replica).collect();
        Self { all, clients, is_guess }
    }
}

/// Returns the container's port behind one that a service publishes.
pub(super) fn behind(service: &Service, published: &str) -> Option<u16> {
    let mut mappings = service.ports.iter().map(mapping);
    let found = mappings.find(|mapping| mapping.rsplit(':').nth(1) == Some(published))?;
    Some(parse(&found)?.number())
}

/// Returns an entry of `ports` or `expose` in the short syntax.
fn mapping(entry: &Value) -> String {
    match entry.get("target") {
        Some(target) => {
            format!("{}:{}/{}", text(&entry["published"]), text(target), text(&entry["protocol"]))
        }
        None => text(entry),
    }
}

/// Parses the container's side of `[[ADDRESS:]HOST:]PORT[/PROTOCOL]`.
fn parse(text: &str) -> Option<ServicePort> {
    let number = text.rsplit(':').next()?.split('/').next()?.parse().ok()?;
    Some(if text.ends_with("/udp") { ServicePort::Udp(number) } else { ServicePort::Tcp(number) })
}
