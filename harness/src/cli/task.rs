//! The child process of a campaign: it reads an [`Input`], and leaves an [`Exit`].

use std::path::Path;

use anyhow::anyhow;
use deposed_agent::claim::Claimant;
use deposed_core::plan::ClusterPlan;

use super::campaign::{exit_by_signal, on_terminal};
use super::output::stderr_events;
use super::screen::{Output, Screen};
use super::{compare, heal, lab, note, run_log, signals, sudo, validate};
use crate::analysis::analyze;
use crate::campaign::child::exit_file;
use crate::campaign::dir::CampaignDir;
use crate::campaign::strategy::{Kind, Strategy};
use crate::campaign::task::{Input, RunTask, Settings, Task};
use crate::campaign::trial::Exit;
use crate::campaign::{CampaignEvent, Campaigns, Comparison, Engine, Validation, supervision};
use crate::cluster::Hosts;
use crate::plan::{self, Design, Reports, Test};
use crate::redact::REDACTED;
use crate::run_dir::{RunDir, UserOwned, write_json};
use crate::shrink::{reduction, repetition};
use crate::suite::publisher::Publisher;
use crate::{Failure, Registry, exit, runner, suite};

/// Carry out the task on the standard input.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Continue under sudo first
    #[arg(long)]
    as_root: bool,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    if args.as_root {
        sudo::ensure_root()?;
    }
    let read_line = || std::io::stdin().lines().next().and_then(Result::ok);
    let Input { task, dir, results, places, settings } =
        serde_json::from_str(&read_line().unwrap_or_default()).map_err(Failure::usage)?;
    let campaigns = &on_terminal(registry, &results, &places);
    let child = Child { campaigns, dir: &dir, settings };
    let run_dir = Some(dir.clone());
    let ended = match task {
        Task::Run(task) => child.run(&task),
        Task::Controls(task) => child.controls(&task),
        Task::Validate(validation) => child.validate(Validation { run_dir, ..*validation }),
        Task::Compare(comparison) => child.compare(Comparison { run_dir, ..*comparison }),
        Task::Heal { list } => child.heal(&list),
        Task::Check => return child.check().map(|()| exit::VALID),
        Task::Work { kind, series } => return child.work(kind, &series).map(|()| exit::VALID),
        Task::Deathwatch { suite, notifications } => {
            if read_line().is_none() {
                Publisher { campaigns, notifications: &notifications }.report_death(&suite);
            }
            return Ok(exit::VALID);
        }
    };
    let exit = ended.inspect_err(|failure| note(&failure.to_string())).unwrap_or_else(Exit::from);
    write_json(&exit_file(&dir), &exit).map(|()| exit::VALID)
}

struct Child<'a> {
    campaigns: &'a Campaigns,
    dir: &'a Path,
    settings: Settings,
}

impl Child<'_> {
    /// Returns the clusters that the parent has chosen, whatever the environment says.
    fn pool(&self) -> Result<Vec<Hosts>, Failure> {
        self.campaigns.choose_pool(None, Some(ClusterPlan::EMBEDDED))
    }

    fn test(&self, task: &RunTask, hosts: Option<&Hosts>) -> Result<Test, Failure> {
        let mut plan = task.plan.clone();
        plan.secrets.clone_from(&task.secrets);
        let mut set = self.settings.secret_options.clone();
        // A remedy may have given one of them another value.
        set.retain(|(name, _)| {
            plan.system.set.get(name).is_some_and(|value| value.contains(REDACTED))
        });
        Design { set, ..Design::default() }.apply(&mut plan)?;
        if let Some(hosts) = hosts {
            let planned = std::mem::replace(&mut plan.cluster, hosts.plan.clone());
            if !planned.is_embedded() {
                let too_few = || {
                    Failure::usage(anyhow!(
                        "{} has too few nodes for this trial",
                        hosts.plan.origin
                    ))
                };
                plan.cluster.nodes =
                    hosts.plan.nodes.get(..planned.machines().len()).ok_or_else(too_few)?.into();
            }
        }
        if task.is_of_search {
            let test = plan::validate(plan, &self.campaigns.registry, self.campaigns.consent())?;
            return Ok(Test { reports: Reports::UnlessValid, ..test });
        }
        let Settings { keep, keep_for, .. } = self.settings;
        Ok(Test { keep, keep_for, ..self.campaigns.resolve(plan)? })
    }

    fn run(&self, task: &RunTask) -> Result<Exit, Failure> {
        let hosts = self.pool()?.pop();
        let test = &self.test(task, hosts.as_ref())?;
        let (nodes, _lab) = lab::nodes_for(test, hosts, self.campaigns.places.no_install)?;
        let dir = &RunDir::create_at(self.dir)?;
        run_log::start(dir, test)?;
        let screen = Screen::new(Output::Plain);
        let (result, exit) = signals::block_on(&test.plan, async |interrupt| {
            supervision::run(task, test, &nodes, dir, screen.events(), interrupt).await
        })?;
        screen.close(&result).map(|()| exit)
    }

    fn controls(&self, task: &RunTask) -> Result<Exit, Failure> {
        let hosts = self.pool()?.pop();
        let test = &self.test(task, hosts.as_ref())?;
        let (nodes, _lab) = lab::nodes_for(test, hosts, self.campaigns.places.no_install)?;
        signals::block_on(&test.plan, async |interrupt| {
            supervision::controls(test, &nodes, self.dir, stderr_events(), interrupt).await
        })?
    }

    fn validate(&self, validation: Validation) -> Result<Exit, Failure> {
        let (dir, card) = validation.run(self.campaigns)?;
        validate::show(&dir, &card)?;
        Ok(self.exit_of_campaign(card.judgement.interrupted))
    }

    fn compare(&self, comparison: Comparison) -> Result<Exit, Failure> {
        let (dir, report) = comparison.run(self.campaigns)?;
        compare::show(&dir, &report)?;
        Ok(self.exit_of_campaign(report.interrupted))
    }

    fn exit_of_campaign(&self, stopped_by: Option<String>) -> Exit {
        match stopped_by {
            None => Exit::Done,
            Some(_) if exit_by_signal(self.campaigns).is_some() => Exit::Stopped,
            Some(cause) => Failure::infrastructure(anyhow!("stopped by {cause}")).into(),
        }
    }

    fn heal(&self, list: &Path) -> Result<Exit, Failure> {
        let if_in_use = runner::IfInUse::Wait(std::time::Duration::ZERO);
        let options =
            runner::HealOptions { if_in_use, may_power_cycle: self.settings.may_power_cycle };
        let healings = heal::heal_and_show(
            &self.settings.claimant,
            Hosts::nodes_of(self.pool()?.first()),
            Some(options),
        )?;
        let mut removed = Vec::new();
        for (node, healing) in &healings {
            let systems = healing.iter().flat_map(|healing| &healing.removed);
            removed.extend(systems.map(|system| format!("{system} on {node}")));
        }
        if !removed.is_empty() {
            write_json(list, &removed)?;
        }
        Ok(healings.into_values().find_map(Result::err).map_or(Exit::Done, Exit::from))
    }

    fn check(&self) -> Result<(), Failure> {
        let Some(run) = RunDir::open(self.dir) else { return Ok(()) };
        let _lock = run.lock()?;
        analyze(&run, run.plan()?, &self.campaigns.registry, &stderr_events())?.write().map(drop)
    }

    fn work(&self, kind: Kind, series: &[Vec<usize>]) -> Result<(), Failure> {
        let index =
            std::env::var("SLURM_ARRAY_TASK_ID").ok().and_then(|id| id.parse::<usize>().ok());
        let series = index.and_then(|index| series.get(index));
        let series =
            series.ok_or_else(|| Failure::usage(anyhow!("this is no task of the job array")))?;
        // Each worker releases its own claims.
        let id = format!("{:016x}", rand::random::<u64>());
        let claimant = Claimant { id, ..self.settings.claimant.clone() };
        let mut engine = Engine::new(self.campaigns, self.pool()?, claimant.clone())?;
        engine.settings = Settings { claimant, ..self.settings.clone() };
        let _owner = UserOwned::new(self.dir);
        match kind {
            Kind::Suite => self.work_on::<suite::manifest::Manifest>(&engine, series),
            Kind::Search => self.work_on::<crate::validate::manifest::Manifest>(&engine, series),
            Kind::Reduction => self.work_on::<reduction::Manifest>(&engine, series),
            Kind::Repetition => self.work_on::<repetition::Repetition>(&engine, series),
        }
    }

    fn work_on<S: Strategy>(&self, engine: &Engine<'_>, series: &[usize]) -> Result<(), Failure> {
        let mut dir = CampaignDir::<S>::open(self.dir)?;
        dir.manifest.fetch(engine)?;
        (self.campaigns.listener)(CampaignEvent::Started);
        engine.work(dir, series, None)
    }
}
