//! The names and the script by which a new program gets the wrong clocks of its node.
//!
//! A clock fault traces a service through a *timekeeper*, and so reaches all that the service starts. A
//! restarted service and a new client descend from no traced process. They ask to be taken on.

/// The name of the timekeeper of the clients that run on a node.
pub const CLIENTS_TIMEKEEPER: &str = "timekeeper-clients";
/// The environment variable that marks every process of a client program.
pub const CLIENT_MARKER: &str = "DEPOSED_CLIENT";

/// Returns the name of the timekeeper of a service.
pub fn service_timekeeper(service: &str) -> String {
    format!("timekeeper-of-{}", service.replace(|c: char| !c.is_ascii_alphanumeric(), "-"))
}

/// Returns a script that has its own shell traced by a timekeeper, if that is running. It needs root,
/// and gives up after some seconds.
pub fn join_timekeeper_script(timekeeper: &str) -> String {
    format!(
        r#"queue=/run/deposed/{timekeeper}.queue rounds=0
[ ! -p $queue ] || echo $$ 1<>$queue
while [ -p $queue ] && [ $((rounds += 1)) -le 500 ] && grep -q '^TracerPid:.0$' /proc/$$/status; do sleep 0.01; done"#
    )
}
