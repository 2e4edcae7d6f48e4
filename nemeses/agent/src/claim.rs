//! The claim on a node: a lease with a fencing token, which keeps two commands from using it at once.
//!
//! A lease alone is not enough (Kleppmann, "How to do distributed locking", 2016). Say that A stalls
//! for a minute, its claim ends, and B sets up a store. When A wakes, it would tear B's store down.
//! So every claim has a token, which is greater than all before it. A has 7 and B gets 8, and from then
//! on the agent refuses each request that comes with 7. It also ends the [sessions](crate::session)
//! that are still carrying out such requests.
//!
//! A claim belongs to a whole command, such as a night. Each of the command's runs gets a token of its
//! own, so a run that hangs is fenced off from the next one as well.
//!
//! Clients reach the store without an agent, so A's client programs are killed by a
//! [watchdog](crate::client_watchdog) before B may begin. That can come too late if A's whole machine was
//! suspended. The agent therefore also tells B that A is back, and B does not blame the store.
//!
//! A store that is kept after its run claims the node too, against all but the attended commands of the
//! person who kept it. So does a record that cannot be read, against everybody: another version of deposed
//! may have written it, and be at work.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::lease::uptime;
use crate::protocol::Rejection;
use crate::session::Session;
use crate::sys::files;
use crate::{AgentError, Request, Result, StateDir};

/// The time for which a claim lasts after its last renewal.
pub const CLAIM_TIME: Duration = Duration::from_secs(45);
/// The time for which a record that cannot be read claims the node, from its last change.
const UNREADABLE_TIME: Duration = Duration::from_secs(24 * 3600);

/// A command that claims nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimant {
    /// A random name, which the command shares with its child processes.
    pub id: String,
    /// The person, as `USER@MACHINE`.
    pub who: String,
    /// The command's purpose, such as `the suite nightly`.
    pub purpose: String,
    /// The time at which it expects to be done, if it knows.
    pub until: Option<SystemTime>,
    /// Whether nobody is watching. Every kept store is a claim against such a command.
    pub is_unattended: bool,
}

/// `the suite nightly of ann@ci`.
impl fmt::Display for Claimant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.purpose, self.who)
    }
}

/// The claim of a command that is running, or has ended less than [`CLAIM_TIME`] ago without notice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveClaim {
    /// The command.
    pub claimant: Claimant,
    /// The time until the claim ends, unless it is renewed.
    pub left: Duration,
    /// The node's uptime at that end. It changes with every renewal.
    pub expiry: Duration,
}

/// A store that was left on the node on purpose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptStore {
    /// The person who kept it, as in [`Claimant::who`].
    pub who: String,
    /// The time from which it is an ordinary leftover.
    pub until: SystemTime,
}

/// Everything that claims a node at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The command that holds the node.
    pub live: Option<LiveClaim>,
    /// The stores that are kept, by the name of their system.
    pub kept: BTreeMap<String, KeptStore>,
    /// The end of a claim whose record cannot be read.
    pub unreadable_until: Option<SystemTime>,
}

impl Claims {
    /// Returns those of the claims that keep `claimant` from the node.
    #[must_use]
    pub fn against(mut self, claimant: &Claimant) -> Self {
        self.live.take_if(|live| live.claimant.id == claimant.id);
        self.kept.retain(|_, kept| claimant.is_unattended || kept.who != claimant.who);
        self
    }

    /// Returns whether there is no claim.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The node's latest claim, which stays on record after its end.
#[derive(Serialize, Deserialize)]
struct Latest {
    token: u64,
    claimant: Claimant,
    run: String,
    /// The node's uptime at which the claim ends, or `None` once it has been released. Clock faults do
    /// not affect the uptime.
    expiry: Option<Duration>,
    /// Whether a request with an older token has been refused since this one was given out.
    #[serde(default)]
    has_met_predecessor: bool,
    /// The node's time at which the token was given out.
    #[serde(default)]
    since: Option<SystemTime>,
}

impl Latest {
    fn volatile_file(state: &StateDir) -> PathBuf {
        state.volatile().join("claim.json")
    }

    fn persistent_file(state: &StateDir) -> PathBuf {
        state.persistent().join("claim.json")
    }

    /// Returns the file that counts, which is the persistent one only after a reboot.
    fn file(state: &StateDir) -> PathBuf {
        let volatile = Self::volatile_file(state);
        if volatile.exists() { volatile } else { Self::persistent_file(state) }
    }

    /// Reads the claim, if there is one that can be read. The lock must be held.
    fn load(state: &StateDir) -> Result<Option<Self>> {
        let file = Self::file(state);
        let Some(mut latest) = files::read_json::<Self>(&file) else { return Ok(None) };
        if file == Self::volatile_file(state) {
            return Ok(Some(latest));
        }
        // The node has rebooted. Its holder could not renew meanwhile, and gets the time to do so.
        if latest.expiry.is_some() {
            latest.expiry = Some(uptime()? + CLAIM_TIME);
        }
        files::save(&Self::volatile_file(state), &latest)?;
        Ok(Some(latest))
    }

    /// Writes the claim so that it survives a reboot.
    fn store(&self, state: &StateDir) -> Result<()> {
        let path = Self::persistent_file(state);
        match files::write_json(&path, self) {
            // It takes a claim to remove the leftovers that fill the disk.
            Err(error) if error.kind() == ErrorKind::StorageFull => {}
            written => written.map_err(AgentError::at("write", &path))?,
        }
        files::save(&Self::volatile_file(state), self)
    }

    fn live(&self) -> Result<Option<LiveClaim>> {
        let Some(expiry) = self.expiry else { return Ok(None) };
        let left = expiry.saturating_sub(uptime()?);
        Ok((!left.is_zero()).then(|| LiveClaim { claimant: self.claimant.clone(), left, expiry }))
    }
}

fn lock(state: &StateDir) -> Result<files::Lock> {
    files::lock(&state.volatile().join("claim.lock"))
}

/// Returns whether a command holds the node.
pub(crate) fn is_live(state: &StateDir) -> bool {
    let latest = files::read_json::<Latest>(&Latest::volatile_file(state));
    latest.is_some_and(|latest| matches!(latest.live(), Ok(Some(_))))
}

/// Returns the node's time at which the latest run claimed it.
pub(crate) fn run_began(state: &StateDir) -> Option<SystemTime> {
    files::read_json::<Latest>(&Latest::file(state))?.since
}

fn kept_file(state: &StateDir) -> PathBuf {
    state.persistent().join("kept.json")
}

fn kept_stores(state: &StateDir) -> BTreeMap<String, KeptStore> {
    let mut kept: BTreeMap<String, KeptStore> =
        files::read_json(&kept_file(state)).unwrap_or_default();
    kept.retain(|_, store| store.until > SystemTime::now());
    kept
}

fn claims(state: &StateDir, latest: Option<&Latest>) -> Result<Claims> {
    let live = latest.map(Latest::live).transpose()?.flatten();
    let of_command = unreadable_until::<Latest>(&Latest::file(state));
    let of_stores = unreadable_until::<BTreeMap<String, KeptStore>>(&kept_file(state));
    Ok(Claims { live, kept: kept_stores(state), unreadable_until: of_command.max(of_stores) })
}

/// Returns the end of the claim of a file that is there but holds no `T`, unless that end has passed.
fn unreadable_until<T: DeserializeOwned>(file: &Path) -> Option<SystemTime> {
    let until = file.metadata().ok()?.modified().ok()? + UNREADABLE_TIME;
    (until > SystemTime::now() && files::read_json::<T>(file).is_none()).then_some(until)
}

/// Decides whether a request may be carried out. One with a token must have the latest. One without
/// may read, and may change a node that nothing claims.
pub(crate) fn admit(
    state: &StateDir,
    token: Option<u64>,
    is_change: bool,
) -> std::result::Result<(), Rejection> {
    if token.is_none() && !is_change {
        return Ok(());
    }
    let _lock = lock(state).map_err(Rejection::Failed)?;
    let latest = Latest::load(state).map_err(Rejection::Failed)?;
    if token.is_some() {
        return match latest {
            Some(latest) if Some(latest.token) == token => Ok(()),
            Some(latest) => {
                let latest = Latest { has_met_predecessor: true, ..latest };
                // The refusal matters more than the record of it.
                let _ = latest.store(state);
                Err(Rejection::Fenced(latest.claimant.to_string()))
            }
            None => {
                Err(Rejection::Fenced("whoever removed or replaced the record of its claim".into()))
            }
        };
    }
    let Claims { live, kept, unreadable_until } =
        claims(state, latest.as_ref()).map_err(Rejection::Failed)?;
    if unreadable_until.is_some() {
        return Err(Rejection::Fenced("somebody whose claim cannot be read".into()));
    }
    let keepers =
        kept.into_iter().map(|(system, store)| format!("the kept {system} of {}", store.who));
    let mut holders = live.map(|live| live.claimant.to_string()).into_iter().chain(keepers);
    holders.next().map_or(Ok(()), |holder| Err(Rejection::Fenced(holder)))
}

/// Forgets that a system's store was kept, before it is removed.
pub(crate) fn give_up_store(state: &StateDir, system: &str) -> Result<()> {
    let _lock = lock(state)?;
    let mut kept = kept_stores(state);
    if kept.remove(system).is_none() {
        return Ok(());
    }
    files::save(&kept_file(state), &kept)
}

/// Reads the claims on the node.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadClaim;

impl Request for ReadClaim {
    type Reply = Claims;

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Claims> {
        let _lock = lock(session.state())?;
        claims(session.state(), Latest::load(session.state())?.as_ref())
    }
}

/// Claims the node for one run of a command, and ends all that earlier runs are still doing there.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TakeClaim {
    /// The command.
    pub claimant: Claimant,
    /// A random name. Nodes that share a machine get the same token for it.
    pub run: String,
    /// Whether to overrule the claims of others.
    pub is_forced: bool,
}

/// The reply to [`TakeClaim`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Taken {
    /// The token for all further requests, or `None` if the node is not free.
    pub token: Option<u64>,
    /// The claims of others, which are in the way or were overruled.
    pub rivals: Claims,
}

impl Request for TakeClaim {
    type Reply = Taken;

    /// The sessions of the previous holder may first have to finish a fault.
    fn time_limit(&self) -> Duration {
        Duration::from_secs(90)
    }

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Taken> {
        let state = session.state();
        let locked = lock(state)?;
        let latest = Latest::load(state)?;
        let rivals = claims(state, latest.as_ref())?.against(&self.claimant);
        if !rivals.is_empty() && !self.is_forced {
            return Ok(Taken { token: None, rivals });
        }
        let token = match latest {
            Some(latest) if latest.run == self.run => latest.token,
            Some(latest) => latest.token + 1,
            // The tokens of a record that is lost have grown more slowly than the time.
            None => SystemTime::UNIX_EPOCH.elapsed().map_or(1, |time| time.as_micros() as u64),
        };
        let expiry = Some(uptime()? + CLAIM_TIME);
        let since = Some(SystemTime::now());
        let Self { claimant, run, .. } = self;
        Latest { token, claimant, run, expiry, has_met_predecessor: false, since }.store(state)?;
        if !rivals.kept.is_empty() || rivals.unreadable_until.is_some() {
            files::remove(&kept_file(state))?;
        }
        drop(locked);
        session.end_older_than(token)?;
        Ok(Taken { token: Some(token), rivals })
    }
}

/// Extends the claim of a command to [`CLAIM_TIME`] from now, even if it has run out. Does nothing if
/// the claim was released, or if another has followed it.
#[derive(Debug, Serialize, Deserialize)]
pub struct RenewClaim {
    /// The [`Claimant::id`].
    pub claimant: String,
}

/// The reply to [`RenewClaim`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Renewed {
    /// Whether a former holder has been active since the present run got its token.
    pub has_met_predecessor: bool,
}

impl Request for RenewClaim {
    type Reply = Renewed;

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Renewed> {
        let _lock = lock(session.state())?;
        let Some(mut latest) = Latest::load(session.state())? else {
            return Ok(Renewed::default());
        };
        if latest.claimant.id == self.claimant && latest.expiry.is_some() {
            latest.expiry = Some(uptime()? + CLAIM_TIME);
            files::save(&Latest::volatile_file(session.state()), &latest)?;
        }
        Ok(Renewed { has_met_predecessor: latest.has_met_predecessor })
    }
}

/// Ends the claim of a command, if it still has the node.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReleaseClaim {
    /// The [`Claimant::id`].
    pub claimant: String,
}

impl Request for ReleaseClaim {
    type Reply = ();

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        let _lock = lock(session.state())?;
        match Latest::load(session.state())? {
            Some(latest) if latest.claimant.id == self.claimant => {
                Latest { expiry: None, ..latest }.store(session.state())
            }
            _ => Ok(()),
        }
    }
}

/// Claims the node for a store that stays there after its run.
#[derive(Debug, Serialize, Deserialize)]
pub struct KeepStore {
    /// The name of the system.
    pub system: String,
    /// The person who keeps it, as in [`Claimant::who`].
    pub who: String,
    /// The time for which it is kept.
    pub time: Duration,
}

impl Request for KeepStore {
    type Reply = ();

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        let _lock = lock(session.state())?;
        let mut kept = kept_stores(session.state());
        let too_long = || AgentError::new("keep the store", "the time is too long");
        let until = SystemTime::now().checked_add(self.time).ok_or_else(too_long)?;
        kept.insert(self.system, KeptStore { who: self.who, until });
        files::save(&kept_file(session.state()), &kept)
    }
}
