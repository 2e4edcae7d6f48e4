//! The holder's and the grantor's views of a lease.

use std::time::Duration;

use crate::{Clock, Config, Mistake};

/// The holder's view of a lease.
///
/// With a monotonic clock, the term counts from the request, which precedes the grant. With the
/// wall clock, the grantor sets an absolute deadline. Either way, the holder stops a margin early.
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    clock: Clock,
    term: Duration,
    margin: Duration,
    from_reply: bool,
    until: Option<Duration>,
}

impl Lease {
    /// A lease not yet held.
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            clock: config.clock,
            term: config.term(),
            margin: config.margin(),
            from_reply: config.has(Mistake::RenewFromReply),
            until: None,
        }
    }

    /// Returns the time to pass to [`renew`](Self::renew) for a request sent now.
    pub(crate) fn request_time(&self) -> Duration {
        self.clock.now()
    }

    /// Records that a request was granted until `until_ms` on the grantor's wall clock.
    pub(crate) fn renew(&mut self, asked: Duration, until_ms: u64) {
        // Deliberate mistake: the reply's latency and any pause extend the lease.
        let from = if self.from_reply { self.clock.now() } else { asked };
        let until = match self.clock {
            Clock::Wall => Duration::from_millis(until_ms),
            Clock::Monotonic | Clock::Boottime => from + self.term,
        };
        self.until = Some(until.saturating_sub(self.margin));
    }

    /// Gives up the lease.
    pub(crate) fn end(&mut self) {
        self.until = None;
    }

    /// Returns the time since expiry: zero while the lease is valid, `None` if it is not held.
    pub(crate) fn expired_for(&self) -> Option<Duration> {
        self.until.map(|until| self.clock.now().saturating_sub(until))
    }

    /// Returns whether the lease is currently valid.
    pub(crate) fn valid(&self) -> bool {
        self.until.is_some_and(|until| self.clock.now() < until)
    }
}

/// Returns the expiry of a lease granted now, in milliseconds since the Unix epoch.
pub(crate) fn granted_until_ms(config: &Config) -> u64 {
    u64::try_from((Clock::Wall.now() + config.term()).as_millis()).unwrap_or(u64::MAX)
}

/// The grantor's view of a lease.
#[derive(Debug, Clone)]
pub(crate) struct Granted {
    clock: Clock,
    until: Duration,
}

impl Granted {
    /// A grant of a whole term that begins now.
    pub(crate) fn now(config: &Config) -> Self {
        Self { clock: config.clock, until: config.clock.now() + config.term() }
    }

    /// Returns whether the lease has expired.
    pub(crate) fn over(&self) -> bool {
        self.clock.now() >= self.until
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn config(flags: &[&str]) -> Config {
        let fixed = [
            "standbyd --name n1 --listen [::1]:1 --data /d --role node --nodes n1=[::1]:1",
            "--observer [::1]:2 --volume [::1]:3 --external-at [::1]:4 --term-ms 10000",
        ];
        let words = fixed.iter().flat_map(|part| part.split(' ')).chain(flags.iter().copied());
        Config::parse_from(words)
    }

    /// A lease counts from the request: a reply that comes after the term renews nothing, unless
    /// the mistake is built in.
    #[test]
    fn a_late_reply_renews_nothing() {
        for (flags, has_bug) in [(&[][..], false), (&["--mistake", "renew-from-reply"][..], true)] {
            let mut lease = Lease::new(&config(flags));
            assert!(!lease.valid());
            let asked = lease.request_time() - Duration::from_secs(10);
            lease.renew(asked, 0);
            assert_eq!(lease.valid(), has_bug);
            lease.renew(lease.request_time(), 0);
            assert!(lease.valid());
            assert_eq!(lease.expired_for(), Some(Duration::ZERO));
            lease.renew(lease.request_time() - Duration::from_secs(14), 0);
            assert_eq!(lease.expired_for() > Some(Duration::from_secs(4)), !has_bug);
            lease.end();
            assert!(!lease.valid());
            assert_eq!(lease.expired_for(), None);
        }
    }

    /// Both sides use the same deadline, but the holder subtracts its margin.
    #[test]
    fn a_deadline_by_the_wall_clock() {
        let config = config(&["--clock", "wall", "--margin-ms", "9999"]);
        let mut lease = Lease::new(&config);
        lease.renew(lease.request_time(), granted_until_ms(&config));
        std::thread::sleep(Duration::from_millis(3));
        assert!(!lease.valid());
        assert!(!Granted::now(&config).over());
    }
}
