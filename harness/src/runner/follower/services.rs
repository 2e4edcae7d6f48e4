//! Notices the deaths of a service's processes by comparing each status with the previous one.

use deposed_core::{Death, Process, Service, ServiceStatus, Span};

/// The time that the parent of a process may take to date its exit.
const TICK_NS: i64 = 10_000_000;

/// The times of a poll, on the follower's clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Poll {
    /// The last time at which the previous status is known to have held.
    pub(super) previous_ns: i64,
    pub(super) sent_ns: i64,
    pub(super) received_ns: i64,
}

impl Poll {
    /// The interval in which whatever is new in this poll happened.
    pub(super) const fn since_previous(self) -> Span {
        Span { from_ns: self.previous_ns, to_ns: self.received_ns }
    }
}

/// The known state of one service on one node.
pub(super) struct ServiceWatch {
    pub(super) service: Service,
    /// The fields that all of its deaths share.
    pub(super) template: Death,
    running: bool,
    /// The live processes that have listened on a port of the service.
    servers: Vec<Process>,
    boot: String,
    exits: usize,
    /// A death whose exit status may come with the next poll: it is written after the process ends.
    pending: Option<Death>,
}

impl ServiceWatch {
    pub(super) fn new(node: &str, service: Service, dependent: bool) -> Self {
        let template = Death {
            node: node.into(),
            service: service.name.clone(),
            dependent,
            ..Death::default()
        };
        let (servers, boot) = Default::default();
        Self { service, template, running: false, servers, boot, exits: 0, pending: None }
    }

    /// Returns a watch of the same service that has seen nothing yet.
    pub(super) fn fresh(&self) -> Self {
        Self::new(&self.template.node, self.service.clone(), self.template.dependent)
    }

    /// Whether a death will be reported after the next poll.
    pub(super) const fn has_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Returns the deaths that `status` reveals.
    pub(super) fn update(&mut self, status: ServiceStatus, poll: Poll) -> Vec<Death> {
        let ServiceStatus { processes, servers, boot, exits } = status;
        let death =
            |status, at| Death { status, at, seen_ns: poll.received_ns, ..self.template.clone() };
        let pending = self.pending.take();
        let known = if boot == self.boot { self.exits } else { 0 };
        let date = |age: std::time::Duration| Span {
            from_ns: poll.sent_ns - age.as_nanos() as i64 - TICK_NS,
            to_ns: poll.received_ns - age.as_nanos() as i64 + TICK_NS,
        };
        let undated = pending.as_ref().map_or(poll.since_previous(), |pending| pending.at);
        let mut deaths: Vec<Death> = (exits.iter().skip(known))
            .map(|exit| death(Some(exit.status), exit.age.map_or(undated, date)))
            .collect();
        let lost_server = self.servers.iter().any(|server| !processes.contains(server));
        if deaths.is_empty() {
            deaths.extend(pending);
            if lost_server || self.running && processes.is_empty() {
                self.pending = Some(death(None, poll.since_previous()));
            }
        }
        self.servers.retain(|server| processes.contains(server) && !servers.contains(server));
        self.servers.extend(servers);
        (self.running, self.boot, self.exits) = (!processes.is_empty(), boot, exits.len());
        deaths
    }
}

#[cfg(test)]
mod tests {
    use deposed_core::{Exit, ExitStatus, Node};

    use super::*;

    /// The exit statuses of the deaths in a series of statuses. Each is a list of words: a pid, a pid with
    /// a `*` for a server, `exit` for an exit with code 1, and any other for the name of the boot.
    fn deaths(polls: &[&str]) -> Vec<Option<ExitStatus>> {
        let service = Service::new("s", &Node::new("n1", [127, 0, 0, 1].into()), "db", "");
        let mut watch = ServiceWatch::new("n1", service, false);
        let poll = Poll { previous_ns: 0, sent_ns: 1, received_ns: 2 };
        let statuses = polls.iter().map(|words| status(words));
        statuses.flat_map(|status| watch.update(status, poll)).map(|death| death.status).collect()
    }

    fn status(words: &str) -> ServiceStatus {
        let mut status = ServiceStatus::default();
        for word in words.split_whitespace() {
            match word.trim_end_matches('*').parse() {
                Ok(pid) => {
                    let process = Process { pid, start_ticks: 0 };
                    status.processes.push(process);
                    status.servers.extend(word.ends_with('*').then_some(process));
                }
                Err(_) if word == "exit" => {
                    status.exits.push(Exit { status: ExitStatus::Code(1), age: None })
                }
                Err(_) => status.boot = word.into(),
            }
        }
        status
    }

    #[test]
    fn each_death_is_reported_once_with_its_status_if_there_is_one() {
        let one = Some(ExitStatus::Code(1));
        assert_eq!(deaths(&["5", "exit", "exit"]), [one]);
        assert_eq!(deaths(&["5", "", "exit", "exit"]), [one], "the status came late");
        assert_eq!(deaths(&["5", "6 exit exit"]), [one, one], "between two polls");
        assert_eq!(deaths(&["first exit", "second exit"]), [one, one]);
        assert_eq!(deaths(&["5", "", ""]), [None]);
    }

    #[test]
    fn under_a_supervisor_only_the_process_with_the_port_counts() {
        assert_eq!(deaths(&["5 6* 7", "5 6", "5 6"]), []);
        assert_eq!(deaths(&["5 6* 7", "5 8*", "5 8"]), [None]);
    }
}
