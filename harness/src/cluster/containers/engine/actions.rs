//! The meaning of an engine's events for the history.
//!
//! A failed health check is none of them, since an engine does nothing about it.

use chrono::DateTime;
use deposed_history::OrchestratorEvent;
use deposed_history::orchestrator::{Action, KillCause};
use serde_json::Value;

use super::container::Container;

/// The signals that ask a process to end. Others, such as SIGHUP, do not explain a later exit.
const ENDING_SIGNALS: [&str; 4] = ["2", "3", "9", "15"];

/// A change to a container, in either engine's format.
pub(super) struct Event {
    pub(super) id: String,
    change: Change,
    /// Milliseconds since the Unix epoch, by the engine's clock.
    stamp_ms: Option<i64>,
}

#[derive(Clone, Copy)]
enum Change {
    Started,
    /// A request to end it, which only counts while it runs: Podman reports its own restarts in the same way.
    AskedToEnd,
    Exited(u8),
    /// The completion of a request to stop it. Podman reports nothing else of that.
    Stopped,
    Removed,
}

impl Event {
    /// Returns `None` for an event that changes nothing.
    pub(super) fn parse(event: &Value) -> Option<Self> {
        let attributes = &event["Actor"]["Attributes"];
        let is_podman = event["Action"].is_null();
        let is_ending =
            attributes["signal"].as_str().is_none_or(|signal| ENDING_SIGNALS.contains(&signal));
        let change = match event["Action"].as_str().or(event["Status"].as_str())? {
            "start" => Change::Started,
            "kill" if is_ending => Change::AskedToEnd,
            // Docker's comes after the start.
            "restart" if is_podman => Change::AskedToEnd,
            "die" => Change::Exited(attributes["exitCode"].as_str()?.parse().unwrap_or(u8::MAX)),
            "died" => Change::Exited(event["ContainerExitCode"].as_i64().unwrap_or(0) as u8),
            "stop" => Change::Stopped,
            "destroy" | "remove" => Change::Removed,
            _ => return None,
        };
        let stamp_ms = event["timeNano"].as_i64().map(|nanos| nanos / 1_000_000);
        Some(Self {
            id: event["Actor"]["ID"].as_str().or(event["ID"].as_str())?.into(),
            change,
            stamp_ms: stamp_ms.or_else(|| parse_stamp(event["Time"].as_str()?)),
        })
    }

    pub(super) const fn is_end(&self) -> bool {
        !matches!(self.change, Change::Started)
    }

    /// Notes an exit in a list, unless that already shows a later start.
    pub(super) fn apply(&self, listed: &mut [Container]) {
        if let Some(own) = listed.iter_mut().find(|one| one.id == self.id)
            && matches!(self.change, Change::Exited(_))
            && parse_stamp(&own.state.started_at) < self.stamp_ms
        {
            own.state.status = "exited".into();
        }
    }
}

fn parse_stamp(time: &str) -> Option<i64> {
    Some(DateTime::parse_from_rfc3339(time).ok()?.timestamp_millis())
}

/// Returns the events that must have happened between two lists.
pub(super) fn missed(before: &[Container], now: &[Container]) -> Vec<Event> {
    let mut events = Vec::new();
    let mut add = |one: &Container, change, time: &str| {
        events.push(Event { id: one.id.clone(), change, stamp_ms: parse_stamp(time) });
    };
    for gone in before.iter().filter(|old| now.iter().all(|new| new.id != old.id)) {
        add(gone, Change::AskedToEnd, "");
        add(gone, Change::Removed, "");
    }
    for new in now {
        let old = before.iter().find(|old| old.id == new.id && old.is_running());
        let has_started = old.is_none_or(|old| old.state.started_at != new.state.started_at);
        if old.is_some() && (has_started || !new.is_running()) {
            // A start erases the status. Docker itself reports an unknown one as 255.
            let code = if new.is_running() { u8::MAX } else { new.state.exit_code as u8 };
            add(new, Change::Exited(code), &new.state.finished_at);
        }
        if has_started && new.is_running() {
            add(new, Change::Started, &new.state.started_at);
        }
    }
    events
}

/// Returns the actions for a member whose data has not passed to its `successor`. A wipe belongs to the kill just before it.
pub(super) fn wipe(member: String, successor: &Container) -> [OrchestratorEvent; 2] {
    let kill = Action::Killed { member: member.clone(), cause: KillCause::Deletion, message: None };
    [kill, Action::Wiped { member }].map(|action| action.stamped(parse_stamp(&successor.created)))
}

/// The events of one container since its last start.
#[derive(Default)]
pub(super) struct Life {
    is_killed: bool,
    has_exited: bool,
    exit_ms: Option<i64>,
}

impl Life {
    /// Returns the actions that an event of a member's container amounts to. It may be gone by now.
    pub(super) fn observe(
        &mut self,
        event: &Event,
        member: &str,
        container: Option<&Container>,
    ) -> Vec<OrchestratorEvent> {
        let member = member.to_owned();
        let mut stamp_ms = event.stamp_ms;
        let mut actions = Vec::new();
        match event.change {
            Change::Started => {
                *self = Self::default();
                actions.push(Action::Started { member, has_probe: false });
            }
            Change::AskedToEnd if self.has_exited => {}
            Change::AskedToEnd | Change::Stopped if self.is_killed => {}
            Change::AskedToEnd | Change::Stopped => {
                self.is_killed = true;
                stamp_ms = self.exit_ms.or(stamp_ms);
                actions.push(Action::Killed { member, cause: KillCause::Deletion, message: None });
            }
            Change::Exited(code) => {
                self.has_exited = true;
                self.exit_ms = stamp_ms;
                actions.push(Action::Exited { member: member.clone(), code });
                if !self.is_killed && container.is_some_and(|own| own.restarts_after(code)) {
                    actions.push(Action::BackingOff { member });
                }
            }
            Change::Removed => actions.push(Action::Deleted { member }),
        }
        actions.into_iter().map(|action| action.stamped(stamp_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn container(status: &str, started_at: &str) -> Container {
        let state = json!({ "Status": status, "StartedAt": started_at });
        from_value(
            json!({ "State": state, "HostConfig": { "RestartPolicy": { "Name": "always" } } }),
        )
        .unwrap()
    }

    fn told(events: impl IntoIterator<Item = Event>) -> String {
        let mut life = Life::default();
        let container = container("running", "");
        let actions =
            events.into_iter().flat_map(|event| life.observe(&event, "a", Some(&container)));
        Vec::from_iter(actions.map(|action| json!(action)["did"].as_str().unwrap().to_owned()))
            .join(" ")
    }

    /// The sequences are those of Docker 20.10 and Podman 4.3.
    #[test]
    fn both_engines_tell_a_death_from_a_requested_restart() {
        let of_docker = |word: &str| {
            let (action, signal) = word.split_once(':').unwrap_or((word, ""));
            let actor = json!({ "ID": "1", "Attributes": { "signal": signal, "exitCode": "137" } });
            Event::parse(&json!({ "Action": action, "Actor": actor }))
        };
        let of_podman = |word: &str| Event::parse(&json!({ "ID": "1", "Status": word }));
        for (docker, podman, expected) in [
            ("kill:1 die start", "died restart init start", "exited backing-off started"),
            (
                "kill:15 kill:9 die stop start restart",
                "sync restart died init start",
                "killed exited started",
            ),
            ("kill:9 die destroy", "kill died cleanup remove", "killed exited deleted"),
        ] {
            assert_eq!(told(docker.split(' ').filter_map(of_docker)), expected);
            assert_eq!(told(podman.split(' ').filter_map(of_podman)), expected);
        }
    }

    #[test]
    fn two_lists_show_what_a_broken_stream_has_missed() {
        let since = |now: &[Container]| told(missed(&[container("running", "1")], now));
        assert_eq!(since(&[container("running", "1")]), "");
        assert_eq!(since(&[container("running", "2")]), "exited backing-off started");
        assert_eq!(since(&[]), "killed deleted");
    }
}
