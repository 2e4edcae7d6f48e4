//! The surroundings of a campaign: where its trials run, where they are stored, and who hears of them.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::anyhow;
use deposed_core::SystemInfo;
use serde::{Deserialize, Serialize};

use super::slurm;
use crate::cluster::Hosts;
use crate::cluster::inventory::{ClusterArgs, HostKeyPolicy};
use crate::interrupt::Interrupt;
use crate::plan::values::size;
use crate::plan::{self, Consent, Plan, Test};
use crate::run_dir::{RESULTS, RESULTS_VARIABLE};
use crate::{Failure, Registry};

/// The context in which campaigns run. [`crate::campaigns`] creates one.
pub struct Campaigns {
    /// The results directory.
    pub results: PathBuf,
    /// The places of the trials. By default those are labs, which need root, or the hosts in `DEPOSED_CLUSTER`.
    pub places: Places,
    /// Raising this stops a campaign, which then reports what it has.
    pub interrupt: Interrupt,
    /// The receiver of all progress.
    pub listener: Box<dyn Fn(CampaignEvent<'_>) + Sync>,
    pub(crate) registry: Registry,
    /// Called before anything is written, if there will be labs on this machine.
    pub(crate) become_root: fn() -> Result<(), Failure>,
}

/// The progress of a campaign.
#[derive(Debug, Clone, Copy)]
pub enum CampaignEvent<'a> {
    /// A line for the user.
    Note(&'a str),
    /// A slow step begins, such as a download.
    Step(&'a str),
    /// The workers start.
    Started,
    /// The state of the trials, twice a second.
    Progress {
        /// The part that is done, from 0 to 1.
        done: f64,
        /// The same in words.
        status: &'a str,
        /// Whether a log should have this line.
        is_notable: bool,
    },
    /// The workers have ended.
    Ended,
}

/// The user's own hosts.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
pub struct HostArgs {
    /// Run on the hosts in this cluster.toml instead of in labs
    ///
    /// Repeat it for a pool, in which each trial takes a cluster that is free. The default is the file in
    /// DEPOSED_CLUSTER, unless a size of lab is given.
    #[arg(long, value_name = "FILE")]
    pub cluster: Vec<PathBuf>,
    /// Private key to log in with
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    pub key: Option<PathBuf>,
    /// Host key checking [default: strict]
    #[arg(long, value_enum, value_name = "POLICY", hide_short_help = true)]
    pub host_keys: Option<HostKeyPolicy>,
    /// Allow deleting or corrupting data directories that deposed did not create
    #[arg(long, hide_short_help = true)]
    pub allow_data_loss: bool,
}

/// The places in which trials run, and their number at a time.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
pub struct Places {
    /// The hosts, if the trials do not run in labs.
    #[command(flatten)]
    pub hosts: HostArgs,
    /// Number of runs at a time
    ///
    /// The default is one per cluster. In labs it is 1, except that a validation or a comparison runs as many as
    /// the processors can carry for its store. A suite on Slurm has no limit.
    #[arg(long, short, value_name = "N")]
    pub jobs: Option<NonZeroUsize>,
    /// Where runs take place [default: local]
    #[arg(long, value_enum, hide_short_help = true)]
    pub executor: Option<Executor>,
    /// Pass an option to sbatch, e.g. --sbatch-arg=--partition=night
    #[arg(long, value_name = "OPTION", allow_hyphen_values = true, hide_short_help = true)]
    pub sbatch_arg: Vec<String>,
    /// Stop when the results directory has less free space than this [default: 1G]
    #[arg(long, value_name = "SIZE", value_parser = size, hide_short_help = true)]
    pub min_free: Option<u64>,
    /// Fail if packages are missing, here or on the nodes, instead of installing them
    #[arg(long, hide_short_help = true)]
    pub no_install: bool,
}

/// The scheduler of the workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
pub enum Executor {
    /// Processes on this machine
    Local,
    /// Slurm job arrays; all machines need deposed and the results directory at the same paths
    Slurm,
}

impl Campaigns {
    pub(crate) fn new(registry: Registry) -> Self {
        Self {
            results: std::env::var_os(RESULTS_VARIABLE).unwrap_or(RESULTS.into()).into(),
            places: Places::default(),
            interrupt: Interrupt::new(),
            listener: Box::new(|_| {}),
            registry,
            become_root: || Ok(()),
        }
    }

    pub(crate) fn note(&self, line: &str) {
        (self.listener)(CampaignEvent::Note(line));
    }

    pub(crate) const fn consent(&self) -> Consent {
        Consent { install: !self.places.no_install, data_loss: self.places.hosts.allow_data_loss }
    }

    /// Resolves a plan, and fetches its store.
    pub(crate) fn resolve(&self, plan: Plan) -> Result<Test, Failure> {
        let notice = &mut |step: &str| (self.listener)(CampaignEvent::Step(step));
        plan::resolve(plan, &self.registry, self.consent(), notice)
    }

    /// Chooses each cluster as [`Hosts::choose`] does. Empty means labs.
    pub(crate) fn choose_pool(
        &self,
        lab_nodes: Option<u8>,
        earlier: Option<&str>,
    ) -> Result<Vec<Hosts>, Failure> {
        let HostArgs { cluster: files, key, host_keys, .. } = &self.places.hosts;
        let choose = |cluster| {
            let flags = ClusterArgs { cluster, key: key.clone(), host_keys: *host_keys };
            Hosts::choose(&flags, lab_nodes, earlier, &|line| self.note(line))
        };
        if files.is_empty() {
            return Ok(Vec::from_iter(choose(None)?));
        }
        files.iter().filter_map(|file| choose(Some(file.clone())).transpose()).collect()
    }

    /// The same for a campaign that plans its trials for the first cluster.
    pub(crate) fn choose_equal_pool(
        &self,
        lab_nodes: Option<u8>,
        earlier: Option<&str>,
    ) -> Result<Vec<Hosts>, Failure> {
        let pool = self.choose_pool(lab_nodes, earlier)?;
        match pool.iter().find(|hosts| hosts.nodes.len() != pool[0].nodes.len()) {
            None => Ok(pool),
            Some(other) => Err(Failure::usage(anyhow!(
                "{} and {} differ in size, but any trial may run on either: pass clusters of equal size",
                pool[0].plan.origin,
                other.plan.origin
            ))),
        }
    }

    pub(crate) fn uses_slurm(&self) -> bool {
        self.places.executor == Some(Executor::Slurm)
    }

    pub(crate) fn has_local_labs(&self, pool: &[Hosts]) -> bool {
        pool.is_empty() && !self.uses_slurm()
    }

    /// Fails unless trials can be started. For labs on this machine, the command line may continue under sudo.
    pub(crate) fn check_executor(&self, pool: &[Hosts]) -> Result<(), Failure> {
        if self.uses_slurm() {
            return slurm::check(&self.places.sbatch_arg);
        }
        if pool.is_empty() { (self.become_root)() } else { Ok(()) }
    }

    /// Installs a system's packages before the first lab starts here, because labs share this machine's files.
    pub(crate) fn install(&self, pool: &[Hosts], system: &SystemInfo) -> Result<(), Failure> {
        if !self.has_local_labs(pool) {
            return Ok(());
        }
        let notice = &mut |step: &str| (self.listener)(CampaignEvent::Step(step));
        plan::install_for_lab(system, self.places.no_install, notice)
    }

    /// Returns the number of trials at a time, if the user or the pool sets one.
    pub(crate) fn job_limit(&self, pool: &[Hosts]) -> Option<usize> {
        [self.places.jobs, NonZeroUsize::new(pool.len())]
            .into_iter()
            .flatten()
            .min()
            .map(NonZeroUsize::get)
    }
}
