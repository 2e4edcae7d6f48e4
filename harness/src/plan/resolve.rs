//! Fills in a plan's defaults, looks up its components, and reports all its errors at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use chrono::Utc;
use deposed_checkers::{AnomalyKind, Guarantee, Guarantees};
use deposed_core::plan::{ClusterPlan, PLAN_SCHEMA, Plan, SystemPlan, WorkloadPlan};
use deposed_core::scenario::{Load, Step};
use deposed_core::text_value::{READ_TEXT, WRITE_TEXT};
use deposed_core::{
    BuildChoice, FaultSpec, MixedWorkload, Node, Obstacle, OrchestratorKind, StoreBuild, System,
    SystemInfo, Workload, WorkloadOptions,
};
use deposed_history::UPGRADE_FAULT;
use deposed_lab::{LabSpec, MAX_NODES};
use deposed_workloads::{
    ImageReference, SystemOptions, check_takes_image, declared_images, fetch_store, load_source,
    local_store,
};
use sha2::{Digest, Sha256};

use super::build::{fetch_image, selected_build};
use super::trust;
use crate::cluster::Hosts;
use crate::redact::{REDACTED, Redactor};
use crate::{Failure, RegisteredSystem, Registry};

/// The workloads for a system that names none: the first if it has `cas` and fresh reads, or else the second.
const DEFAULT_WORKLOADS: [&str; 2] = ["register", "overwrite"];
const DEFAULT_FAULTS: [&str; 3] = ["partition", "kill", "pause"];
/// One more, except for an attached store, where it may stamp data that outlives the run.
const DEFAULT_CLOCK_FAULT: &str = "clock:jump";
const CLIENTS_PER_NODE: usize = 3;
/// The bounds of the default overtime, which is five times the time of the run.
const OVERTIME: (Duration, Duration) = (Duration::from_secs(120), Duration::from_secs(300));

/// The user's permissions for one run. They are not part of the plan, so that repeating someone
/// else's plan never inherits them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Consent {
    /// Missing packages may be installed.
    pub install: bool,
    /// Data that deposed did not create may be destroyed.
    pub data_loss: bool,
}

/// A resolved plan together with the components that it names.
#[derive(Clone)]
pub struct Test {
    /// The complete plan, with secrets redacted.
    pub plan: Plan,
    /// The system under test.
    pub system: Arc<dyn System>,
    /// The workload.
    pub workload: Arc<dyn Workload>,
    /// The registry that provides the faults and workloads.
    pub registry: Registry,
    /// The matcher for the system's secrets.
    pub redactor: Redactor,
    /// The runs of the test that get reports.
    pub reports: Reports,
    /// The runs of the test that leave the store on the nodes.
    pub keep: Keep,
    /// The time for which a store that was left there claims the nodes.
    pub keep_for: Duration,
}

/// The condition under which a run leaves the store on the nodes, instead of stopping and removing it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize,
)]
pub enum Keep {
    /// Always remove it
    Never,
    /// Keep it if a violation was found
    OnViolation,
    /// Always keep it
    Always,
}

impl Keep {
    /// The time for which a store is kept by default.
    pub const DEFAULT_TIME: Duration = Duration::from_secs(24 * 3600);
}

/// The condition under which a run's reports are rendered. It always gets `results.json`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reports {
    /// Whatever the verdict is.
    Always,
    /// Only if the verdict is not `valid`.
    UnlessValid,
}

/// Draws a seed that survives JSON readers which store numbers as doubles.
pub fn random_seed() -> u64 {
    rand::random::<u64>() >> 11
}

/// Describes an embedded lab with the given number of nodes.
pub fn embedded_lab(nodes: u8) -> ClusterPlan {
    let node = |index| Node {
        interface: Some(deposed_lab::NODE_INTERFACE.into()),
        spare_addr: Some(deposed_lab::SPARE_V4.into()),
        ..Node::new(format!("n{index}"), deposed_lab::node_v4(index).into())
    };
    ClusterPlan { nodes: (1..=nodes).map(node).collect(), ..ClusterPlan::default() }
}

/// Describes the hosts, or else a lab of some size. Zero selects the system's default.
pub(crate) fn hosts_or_lab(hosts: Option<&Hosts>, lab_nodes: u8) -> ClusterPlan {
    hosts.map_or_else(|| embedded_lab(lab_nodes), |hosts| hosts.plan.clone())
}

/// Resolves a plan for running. This may download the requested version of the store, so call it
/// before entering a lab. The plan's commands count as [trusted](super::ensure_trusted) from now on.
///
/// `notice` is called with a description of each slow step as it begins.
///
/// # Errors
/// Those of [`validate`], or if the requested build of the store is not available.
pub fn resolve(
    mut plan: Plan,
    registry: &Registry,
    consent: Consent,
    notice: &mut dyn FnMut(&str),
) -> Result<Test, Failure> {
    let earlier = plan.system.build.take();
    let earlier_others = std::mem::take(&mut plan.system.other_images);
    let earlier_upgrade = plan.system.upgrade.as_mut().and_then(|upgrade| upgrade.build.take());
    let mut test = validate(plan.clone(), registry, consent)?;
    plan.system.uploads_sha256 = uploads_checksum(&*test.system);
    test.plan.system.uploads_sha256.clone_from(&plan.system.uploads_sha256);
    trust::remember(&test.plan, registry);
    trust::remember_files(&test);
    let RegisteredSystem::Described(source) = find_system(&plan, registry)? else {
        return Ok(test);
    };
    let mut obtain = |choice: &BuildChoice, earlier: Option<&StoreBuild>| match choice {
        BuildChoice::Path(path) => local_store(&source, path).map_err(Failure::usage),
        BuildChoice::Version(version) => {
            fetch_store(&source, version, notice).map_err(Failure::infrastructure)
        }
        BuildChoice::Image(name) => {
            let image = ImageReference::parse(name, ".".as_ref()).map_err(Failure::usage)?;
            fetch_image(&image, earlier, consent.install, notice)
        }
    };
    let system = &mut plan.system;
    let first = selected_build(system, &source).map_err(Failure::usage)?;
    for (service, image) in declared_images(&source).map_err(Failure::usage)?.others {
        let build = obtain(&BuildChoice::Image(image.to_string()), earlier_others.get(&service))?;
        system.other_images.insert(service, build);
    }
    if first.is_none() && system.upgrade.is_none() {
        return Ok(test);
    }
    system.build = first.as_ref().map(|first| obtain(first, earlier.as_ref())).transpose()?;
    if let Some(upgrade) = &mut system.upgrade {
        let second = upgrade.build.insert(obtain(&upgrade.to, earlier_upgrade.as_ref())?);
        if system.build.as_ref().is_some_and(|first| first.sha256 == second.sha256) {
            return Err(Failure::usage(anyhow!(
                "--upgrade-to {}: the run begins with that very build; name another",
                upgrade.to
            )));
        }
    }
    validate(plan, registry, consent)
}

/// Computes the SHA-256 of the files that a system uploads. `None` if there are none, or if one
/// cannot be read, which the run itself reports.
pub(crate) fn uploads_checksum(system: &dyn System) -> Option<String> {
    let paths = &system.info().uploads;
    let mut digest = Sha256::new();
    for path in paths {
        digest.update(std::fs::read(path).ok()?);
    }
    (!paths.is_empty()).then(|| trust::hexadecimal(digest))
}

/// Resolves a plan without fetching the store, and so without any side effect.
///
/// # Errors
/// If the plan names an unknown system or workload, or has mistakes in its options, faults
/// or guarantees. The mistakes are reported together, with secrets redacted.
///
/// # Examples
/// ```
/// use deposed::plan::{self, Consent};
/// use deposed::{Plan, Registry, exit};
///
/// let registry = Registry::builtin();
/// let consent = Consent::default();
/// let mut plan = Plan { cluster: plan::embedded_lab(3), ..Plan::new("standby", 7) };
/// plan.faults.faults = vec!["kill:primaries".parse().unwrap()];
/// let test = plan::validate(plan.clone(), &registry, consent)?;
/// assert!(!test.plan.workload.name.is_empty(), "defaults are filled in");
///
/// plan.faults.faults = vec!["partiton".parse().unwrap()];
/// let failure = plan::validate(plan, &registry, consent).err().unwrap();
/// assert_eq!(failure.code(), exit::USAGE);
/// assert!(failure.to_string().contains("did you mean `partition`?"));
/// # Ok::<(), deposed::Failure>(())
/// ```
pub fn validate(mut plan: Plan, registry: &Registry, consent: Consent) -> Result<Test, Failure> {
    let definition = find_system(&plan, registry)?;
    let summary = definition.summary()?;
    let has_default_workload = plan.workload.name.is_empty();
    let has_default_faults = plan.faults.faults.is_empty();
    apply_defaults(&mut plan, &summary.info);
    check_containers(&plan, &summary.info).map_err(|error| Failure::usage(anyhow!(error)))?;
    plan.limits.op_timeout = summary.info.op_timeout.unwrap_or(plan.limits.op_timeout);
    if plan.workload.name != WorkloadPlan::ALL {
        registry.workload(&plan.workload.name)?;
    }

    let mut errors = Vec::new();
    let system = load_system(&mut plan, &definition, registry, consent).or_else(|error| {
        // Continue with default options, to report errors in the other flags as well.
        errors.push(error.clone());
        plan.system.set.clear();
        load_system(&mut plan, &definition, registry, consent)
            .map_err(|_| Failure::usage(anyhow!(error)))
    })?;
    for assignment in &plan.system.guarantee_overrides {
        let applied = plan.system.guarantees.apply(assignment);
        errors.extend(applied.err().map(|error| format!("--guarantee {assignment}: {error}")));
    }
    let has_fresh_reads = plan.system.guarantees.linearizable_reads;
    let can_run = |workload: &dyn Workload| {
        Obstacle::of(workload, &*system, &plan.system.guarantees).is_none()
    };
    if has_default_workload
        && plan.workload.name == DEFAULT_WORKLOADS[0]
        && !(has_fresh_reads
            && system.supports().contains("cas")
            && can_run(&*registry.workload(DEFAULT_WORKLOADS[0])?))
    {
        plan.workload.name = DEFAULT_WORKLOADS[1].into();
    }
    if plan.workload.name == WorkloadPlan::ALL {
        let mut all = Vec::from_iter(registry.workloads.values());
        all.retain(|workload| workload.mixes() && can_run(&***workload));
        if all.is_empty() {
            let name = system.name();
            return Err(Failure::usage(anyhow!(
                "--workload all: none of the workloads of {name} can run beside others; name one"
            )));
        }
        plan.workload.name = Vec::from_iter(all.iter().map(|workload| workload.name())).join(",");
    }
    let workload = registry.workload(&plan.workload.name)?;
    plan.system.name = system.name().to_owned();
    plan.system.failover_time = system.info().failover_time;
    plan.system.has_client_retries = system.info().has_client_retries;
    plan.system.writes_may_strand_locks = system.info().writes_may_strand_locks;
    plan.system.declined_faults = declined_faults(&*system, registry);
    plan.system.recover_after =
        system.recovery_procedure().map(|procedure| procedure.occasions().to_vec());
    let kinds = registry.nemeses.kinds_for(&*system);
    for protection in &mut plan.system.protections {
        let named = kinds
            .iter()
            .filter(|kind| protection.faults.iter().any(|fault| fault.kind == kind.name));
        protection.families = named.map(|kind| kind.family()).collect();
    }
    plan.system.shutdown_patterns.clone_from(&system.info().shutdown_patterns);
    plan.system.crash_patterns.clone_from(&system.info().crash_patterns);
    let actions = system.custom_faults().iter().filter(|fault| fault.is_instantaneous());
    plan.system.actions = actions.map(|fault| fault.name.clone()).collect();
    // A random jump would mostly exceed a declared bound, and excuse the rest of the run.
    let bound_ms = plan.system.guarantees.clock_error_ms;
    for spec in plan.faults.faults.iter_mut().filter(|spec| **spec == built_in(DEFAULT_CLOCK_FAULT))
    {
        if has_default_faults && bound_ms > 0 {
            *spec = FaultSpec {
                option: Some(format!("jump=-{bound_ms}ms")),
                ..FaultSpec::new(&spec.kind)
            };
        }
    }
    errors.extend(resolve_workload(&mut plan, &*system, &*workload));
    if let Err(error) = registry.nemeses.resolve(&mut plan, &*system) {
        errors.extend_from_slice(error.messages());
    }
    errors.extend(unknown_workload_error(&plan));
    errors.extend(statement_errors(&plan, registry));
    errors.extend(decline_errors(&plan, &*system, registry));
    errors.extend(tolerance_error(&plan, &*system));
    plan.required.only_handovers = only_handovers(&plan);

    let redactor = Redactor::new(&[&system.info().secrets[..], &plan.secrets].concat())
        .keeping_crashes(&plan.system.crash_patterns);
    if !errors.is_empty() {
        return Err(Failure::usage(anyhow!(redactor.text(&errors.join("\n  ")))));
    }
    let plan = redactor.plan(&plan);
    let registry = registry.clone();
    Ok(Test {
        plan,
        system,
        workload,
        registry,
        redactor,
        reports: Reports::Always,
        keep: Keep::Never,
        keep_for: Keep::DEFAULT_TIME,
    })
}

/// Finds the current definition of a plan's system, or else the copy stored in the plan.
pub(super) fn find_system(plan: &Plan, registry: &Registry) -> Result<RegisteredSystem, Failure> {
    registry.system(&plan.system.locator).or_else(|error| {
        let stored = plan.system.source.clone().filter(|source| !source.text.contains(REDACTED));
        stored.map(RegisteredSystem::Described).ok_or(error)
    })
}

fn built_in(fault: &str) -> FaultSpec {
    fault.parse().expect("the default faults are well-formed")
}

fn apply_defaults(plan: &mut Plan, info: &SystemInfo) {
    let defaults = &info.defaults;
    plan.schema = PLAN_SCHEMA;
    plan.id = format!("{:06x}", rand::random::<u32>() >> 8);
    plan.created = Utc::now();
    plan.deposed = crate::VERSION.into();
    plan.environment = None;
    if plan.workload.name.is_empty() {
        plan.workload.name = defaults.workload.as_deref().unwrap_or(DEFAULT_WORKLOADS[0]).into();
    }
    if plan.faults.faults.is_empty() && plan.faults.scenario.is_none() {
        plan.faults.faults = if defaults.faults.is_empty() {
            let clock = (!info.attached).then_some(DEFAULT_CLOCK_FAULT);
            let usual = DEFAULT_FAULTS.into_iter().chain(clock).map(built_in);
            usual.filter(|fault| !info.declined_faults.contains_key(&fault.kind)).collect()
        } else {
            defaults.faults.clone()
        };
    }
    let is_fixed = plan.faults.scenario.is_some();
    if plan.system.upgrade.is_some() && !is_fixed && !plan.has_upgrade() {
        plan.faults.faults.retain(|spec| !spec.is_none());
        plan.faults.faults.insert(0, FaultSpec::new(UPGRADE_FAULT));
    }
    // A fault that ends before the store has reacted tests nothing, however short the run is meant to be.
    if !is_fixed && !plan.faults.is_empty() {
        let overtime = plan.limits.time.saturating_mul(5).clamp(OVERTIME.0, OVERTIME.1);
        plan.faults.overtime.get_or_insert(overtime);
    }
    if !plan.cluster.hosts.is_empty() {
        plan.cluster.nodes = std::mem::take(&mut plan.cluster.hosts);
    }
    if plan.cluster.nodes.is_empty() {
        let nodes = defaults.nodes.map(|nodes| nodes.clamp(1, MAX_NODES.into()) as u8);
        plan.cluster = embedded_lab(nodes.unwrap_or(LabSpec::default().nodes));
    }
}

/// Refuses the flags and the hosts that cannot work for a store in containers.
fn check_containers(plan: &Plan, info: &SystemInfo) -> Result<(), String> {
    let Some(containers) = &info.containers else { return Ok(()) };
    let SystemPlan { version, path, image, upgrade, .. } = &plan.system;
    let hosts = plan.cluster.machines();
    let is_kubernetes = containers.orchestrator == OrchestratorKind::Kubernetes;
    let is_member = |host: &&Node| containers.members.iter().any(|name| **name == *host.name);
    let mistake = if version.is_some() || path.is_some() || image.is_some() || upgrade.is_some() {
        "--store-version, --store-path, --store-image and --upgrade-to do not apply: make the \
         image an option that `up` or `update` uses"
            .into()
    } else if plan.regions.is_some() {
        "--regions does not apply: a member that is replaced would lose its delays".into()
    } else if is_kubernetes && plan.cluster.is_embedded() && hosts.len() < 2 {
        "--lab-nodes counts its hosts, one of which is for the control plane: pass at least 2"
            .into()
    } else if !is_kubernetes && hosts.len() != 1 {
        "it needs just one host, that of its engine: leave out --lab-nodes, or list only that \
         host in cluster.toml"
            .into()
    } else if let Some(host) = hosts.iter().find(is_member).filter(|_| is_kubernetes) {
        format!("a host and a member cannot both be named {}: rename one", host.name)
    } else {
        return Ok(());
    };
    Err(format!("{} runs in containers, so {mistake}", info.name))
}

/// Reports the keys under `[vendor_statements]` and `[protections]` that no finding could match.
fn statement_errors(plan: &Plan, registry: &Registry) -> Vec<String> {
    let system = &plan.system;
    let mut checkers = BTreeSet::new();
    for workload in registry.workloads.values() {
        checkers.extend(
            workload.checkers(&system.guarantees).iter().map(|checker| checker.name().to_owned()),
        );
    }
    let guarantees = Guarantee::ALL.map(Guarantee::name);
    let statements =
        system.statements.iter().map(|statement| ("vendor_statements", &statement.subject));
    let prevented = system.protections.iter().flat_map(|protection| &protection.prevents);
    let protections = prevented.map(|subject| ("protections", subject));
    let is_known = |key: &String| {
        guarantees.contains(key)
            || checkers.contains(key)
            || AnomalyKind::from(key.as_str()).is_known()
    };
    let unknown = statements.chain(protections).filter(|(_, key)| !is_known(key));
    unknown
        .map(|(section, key)| {
            format!(
                "{}: [{section}] has the unknown key `{key}`; expected an anomaly such as \
                 stale-read, or a guarantee: {}",
                system.locator,
                guarantees.join(", ")
            )
        })
        .collect()
}

/// Returns the reason for each kind of fault that a system declines. The key `disk` stands for all that act on files.
fn declined_faults(
    system: &dyn System,
    registry: &Registry,
) -> std::collections::BTreeMap<String, String> {
    let mut declined = system.info().declined_faults.clone();
    let Some(reason) = declined.remove("disk") else { return declined };
    for kind in registry.nemeses.kinds_for(system) {
        if kind.disturbance.disk != deposed_history::disturbance::Disk::Intact {
            declined.entry(kind.name).or_insert_with(|| reason.clone());
        }
    }
    declined
}

/// Reports a store that relies on its replicas' memory, and does not show when one has its data again.
fn tolerance_error(plan: &Plan, system: &dyn System) -> Option<String> {
    let replicas = Vec::from_iter(plan.cluster.nodes.iter().filter(|node| system.is_replica(node)));
    let tolerated = plan.system.guarantees.tolerates_crashes.among(replicas.len());
    let mut services = replicas.iter().flat_map(|node| system.services(node));
    let shows_only_ports = services.all(|service| {
        service.joined.is_none() && matches!(service.ready, deposed_core::Readiness::Port(_))
    });
    (shows_only_ports && (1..replicas.len()).contains(&tolerated)).then(|| {
        format!(
            "{}: tolerates_crashes counts a replica until it has its data again, which an open port does not show; \
             give the service a `joined` check",
            plan.system.locator
        )
    })
}

/// Reports the keys under `[declines]` that are no kind of fault.
fn decline_errors(plan: &Plan, system: &dyn System, registry: &Registry) -> Vec<String> {
    let kinds =
        Vec::from_iter(registry.nemeses.kinds_for(system).into_iter().map(|kind| kind.name));
    let unknown = plan.system.declined_faults.keys().filter(|name| !kinds.contains(name));
    let error = |name| {
        format!(
            "{}: [declines] has the unknown fault `{name}`; use {}",
            plan.system.locator,
            kinds.join(", ")
        )
    };
    unknown.map(error).collect()
}

/// Instantiates the system, and stores its description, options and guarantees in the plan.
fn load_system(
    plan: &mut Plan,
    definition: &RegisteredSystem,
    registry: &Registry,
    consent: Consent,
) -> Result<Arc<dyn System>, String> {
    let planned = &mut plan.system;
    if let Some((name, _)) = planned.set.iter().find(|(_, value)| value.contains(REDACTED)) {
        return Err(format!("plans do not store secrets: pass --set {name}='${{VARIABLE}}'"));
    }
    let source = match definition {
        RegisteredSystem::Described(source) => source,
        RegisteredSystem::Native(system) => {
            if !planned.set.is_empty()
                || planned.version.is_some()
                || planned.path.is_some()
                || planned.image.is_some()
                || planned.upgrade.is_some()
            {
                return Err(format!(
                    "{} does not support --set, --upgrade-to, --store-image, --store-version or --store-path",
                    system.name()
                ));
            }
            planned.guarantees = Guarantees::default();
            return Ok(Arc::clone(system));
        }
    };
    let options = SystemOptions {
        other_images: planned.other_images.clone(),
        set: planned.set.clone(),
        op_limit: plan.limits.op_timeout,
        install: consent.install,
        allow_data_loss: consent.data_loss,
        clients_on_nodes: plan.load.on_nodes,
        store: planned.build.clone(),
        upgrade: planned.upgrade.clone(),
        client_kinds: registry.clients.clone(),
        run_id: plan.id.clone(),
        cluster: plan.cluster.origin.clone(),
    };
    let system =
        load_source(source, &plan.cluster.nodes, &options).map_err(|error| error.to_string())?;
    if source.dir.is_some()
        && let Ok(path) = std::path::absolute(&planned.locator)
    {
        planned.locator = path.display().to_string();
    }
    planned.source = Some(source.clone());
    let containers = system.info().containers.as_ref();
    planned.orchestrator = containers.map(|containers| containers.orchestrator);
    planned.service = containers.and_then(|containers| containers.service.clone());
    if containers.is_some() {
        plan.cluster.hosts = plan.cluster.machines().into();
        plan.cluster.nodes = system.nodes();
    }
    selected_build(planned, source).map_err(|error| error.to_string())?;
    if planned.upgrade.as_ref().is_some_and(|upgrade| upgrade.to.image().is_some()) {
        check_takes_image(source).map_err(|error| error.to_string())?;
    }
    planned.options.clone_from(&system.options);
    planned.guarantees.clone_from(&system.guarantees);
    planned.statements.clone_from(&system.statements);
    planned.protections.clone_from(&system.protections);
    planned.timers.clone_from(&system.timers);
    Ok(Arc::new(system))
}

/// Assigns clients to nodes and completes the workload's options. Returns the errors.
fn resolve_workload(plan: &mut Plan, system: &dyn System, workload: &dyn Workload) -> Vec<String> {
    let mut errors = Vec::new();
    let serving = plan.cluster.nodes.iter().filter(|node| system.serves_clients(node));
    plan.cluster.client_nodes = serving.map(|node| node.name.to_string()).collect();
    let helpers = plan.cluster.nodes.iter().filter(|node| !system.is_replica(node));
    plan.cluster.helpers = helpers.map(|node| node.name.to_string()).collect();
    let nodes = plan.cluster.client_nodes.len();
    if nodes == 0 {
        errors.push(format!("{} serves clients on none of the nodes", system.name()));
    }
    if !workload.parts().is_empty() {
        let parts = MixedWorkload::divide(workload.parts(), plan.load.concurrency, nodes);
        plan.load.concurrency = parts.iter().map(|part| part.threads as usize).sum();
    } else if plan.load.concurrency == 0 {
        plan.load.concurrency = CLIENTS_PER_NODE * nodes;
    }
    // A store that is ready may still have to wait out a lease or a session that a failed node has left behind.
    // Then it may need a few elections, or a few slow operations, to serve.
    let timer = system.info().longest_timer.unwrap_or_default();
    let attempt = system.info().failover_time.max(system.info().op_timeout).unwrap_or_default();
    let needed = timer.saturating_add(attempt.saturating_mul(3));
    let recovery_time = needed.max(plan.limits.recovery_time());
    plan.limits.recovery_time.get_or_insert(recovery_time);
    if plan.load.rate.is_some_and(|rate| !(rate.is_finite() && rate > 0.0)) {
        errors.push("--rate: expected a positive number, or max".into());
    }
    match WorkloadOptions::resolve(workload, plan.load.concurrency, nodes, &plan.workload.options) {
        Ok(options) => plan.workload.options = options.values,
        Err(error) => errors.push(error.to_string()),
    }
    plan.workload.tests_failover = workload.tests_failover();
    plan.system.is_leaderless = system.primaries().is_none();
    errors.extend(plan.select_guarantees(workload, &plan.system.guarantee_overrides.clone()));
    errors.extend(queue_error(plan, system, workload));
    errors.extend(large_load_error(plan, system, workload));
    errors.extend(obstacle_error(plan, system, workload));
    errors
}

fn obstacle_error(plan: &Plan, system: &dyn System, workload: &dyn Workload) -> Option<String> {
    let store = system.name();
    let problem = match Obstacle::of(workload, system, &plan.system.guarantees)? {
        Obstacle::Operations(lacking) => {
            format!("needs {}, which {store} does not support", Vec::from_iter(lacking).join(", "))
        }
        Obstacle::AuditLog => format!(
            "needs the audit log of a resource, and {store} has none; name one under `[logs] audit`, \
             or use another workload"
        ),
        Obstacle::StaleReads => "takes every read to be fresh, but linearizable_reads is waived; \
                                 use overwrite or set, or demand it with --guarantee \
                                 linearizable_reads=true"
            .into(),
    };
    Some(format!("--workload: {} {problem}", workload.name()))
}

/// Refuses single delivery for a queue whose client acknowledges, since no store can give that.
fn queue_error(plan: &Plan, system: &dyn System, workload: &dyn Workload) -> Option<String> {
    let is_acknowledged = workload.requires().contains("dequeue")
        && system.supports().contains(deposed_core::Invocation::ACK);
    (is_acknowledged && plan.system.guarantees.writes_once == Some(true)).then(|| {
        "writes_once=true cannot be checked with a client that supports `ack`: an element is \
         rightly delivered again if its acknowledgement is lost; remove one of the two"
            .into()
    })
}

/// Refuses a scenario that gives a turn to a workload which the run does not have.
fn unknown_workload_error(plan: &Plan) -> Option<String> {
    let is_unknown =
        |name: &&String| !plan.workload.parts.contains_key(*name) && **name != plan.workload.name;
    let unknown = plan.faults.scenario.as_ref()?.steps().find_map(|step| match step {
        Step::Workloads(names) => names.iter().find(is_unknown),
        _ => None,
    })?;
    Some(format!("the scenario names the workload {unknown}; add it to --workload"))
}

/// Refuses a scenario whose `large` load would write nothing large. An optional experiment has to suit any workload.
fn large_load_error(plan: &Plan, system: &dyn System, workload: &dyn Workload) -> Option<String> {
    let scenario = plan.faults.scenario.as_ref()?;
    let has_text = workload.writes_text()
        && [WRITE_TEXT, READ_TEXT].iter().all(|name| system.supports().contains(*name));
    (scenario.demanded_steps().any(|step| *step == Step::Load(Load::Large)) && !has_text).then(|| {
        format!(
            "the load `large` needs the workload overwrite, and a client that supports {WRITE_TEXT} \
             and {READ_TEXT}; add them, or use the load `full`"
        )
    })
}

/// Returns whether the plan has faults, and all of them are single actions that the system defines.
fn only_handovers(plan: &Plan) -> bool {
    let specs = plan.fault_specs();
    !specs.is_empty() && specs.iter().all(|spec| plan.system.actions.contains(&spec.kind))
}

#[cfg(test)]
mod tests {
    use deposed_core::ClientKind;
    use deposed_core::scenario::Scenario;
    use deposed_nemeses::NemesisKind;

    use super::*;

    #[test]
    fn a_stored_plan_resolves_to_itself() {
        let registry = Registry::builtin();
        for name in registry.systems.keys() {
            let first = validate(Plan::new(name, 7), &registry, Consent::default()).unwrap().plan;
            let stored = serde_json::from_value(serde_json::json!(first)).unwrap();
            let second = validate(stored, &registry, Consent::default()).unwrap().plan;
            assert_eq!(Plan { id: first.id.clone(), created: first.created, ..second }, first);
        }
    }

    #[test]
    fn a_run_with_faults_has_overtime_however_short_it_is() {
        let overtime = |faults: &str, seconds| {
            let mut plan = Plan::new("etcd", 1);
            plan.faults.faults = vec![built_in(faults)];
            plan.limits.time = Duration::from_secs(seconds);
            let plan = validate(plan, &Registry::builtin(), Consent::default()).unwrap().plan;
            plan.faults.overtime.map(|time| time.as_secs())
        };
        assert_eq!([1, 60, 3600].map(|time| overtime("kill", time)), [120, 300, 300].map(Some));
        assert_eq!(overtime("none", 60), None);
    }

    #[test]
    fn a_workload_that_needs_a_waived_guarantee_does_not_run() {
        let workloads = |name: &str, overrides: &[&str]| {
            let mut plan = Plan::new("etcd", 1);
            plan.system.set.insert("read".into(), "serializable".into());
            plan.system.guarantee_overrides =
                overrides.iter().map(|&setting| setting.into()).collect();
            plan.workload.name = name.into();
            let test = validate(plan, &Registry::builtin(), Consent::default());
            test.map_or_else(|error| error.to_string(), |test| test.plan.workload.name)
        };
        assert_eq!(workloads("", &[]), "overwrite");
        assert_eq!(workloads("", &["linearizable_reads=true"]), "register");
        assert!(workloads("all", &[]).split(',').all(|name| name != "lease-expiry"));
        assert_eq!(workloads("register", &[]), "register");
        assert!(workloads("lease-expiry", &[]).contains("linearizable_reads is waived"));
    }

    #[test]
    fn a_declared_operation_timeout_replaces_that_of_the_plan() {
        let text = "schema = 2\nname = 'toy'\nsupports = ['read', 'write', 'cas']\n\
            service = { start = 'toy', ready.run = 'true' }\n\
            client = { run = ['toy-client'], op_timeout = '12s' }";
        let registry = Registry::builtin().with_system_toml("toy", text);
        let limits =
            validate(Plan::new("toy", 1), &registry, Consent::default()).unwrap().plan.limits;
        assert_eq!((limits.op_timeout.as_secs(), limits.recovery_time().as_secs()), (12, 36));
    }

    #[test]
    fn a_healed_store_may_wait_out_its_longest_timer() {
        let text = "schema = 2\nname = 'toy'\nsupports = ['read', 'write', 'cas']\n\
            failover_time = '2s'\nlongest_timer = '40s'\n\
            service = { start = 'toy', ready.run = 'true' }\n\
            client = { run = ['toy-client'] }";
        let registry = Registry::builtin().with_system_toml("toy", text);
        let limits =
            validate(Plan::new("toy", 1), &registry, Consent::default()).unwrap().plan.limits;
        assert_eq!(limits.recovery_time().as_secs(), 46);
    }

    #[test]
    fn a_second_build_adds_an_upgrade_to_any_faults() {
        let faults = |specs: &str| {
            let mut plan = Plan::new("etcd", 7);
            plan.system.upgrade = Some(BuildChoice::Version("3.5".into()).into());
            plan.faults.faults = specs.split_terminator(',').map(built_in).collect();
            let test = validate(plan, &Registry::builtin(), Consent::default());
            match test {
                Ok(test) => Vec::from_iter(test.plan.faults.faults.iter().map(ToString::to_string))
                    .join(","),
                Err(error) => error.to_string(),
            }
        };
        assert_eq!(faults(""), "upgrade,partition,kill,pause,clock:jump");
        assert_eq!(faults("none"), "upgrade");
        assert_eq!(faults("kill"), "upgrade,kill");
        for specs in ["kill,upgrade:rollback", "upgrade:abort:primaries", "upgrade:n2+n3@etcd"] {
            assert_eq!(faults(specs), specs);
        }
        assert!(faults("upgrade:rolback").contains("did you mean `rollback`?"));
        assert!(faults("upgrade,upgrade:abort").contains("a run has one upgrade"));
    }

    #[test]
    fn a_queue_with_acknowledgements_can_be_held_to_order_but_not_to_single_delivery() {
        let is_accepted = |more: &str, workload: &str, guarantee: &str| {
            let text = format!(
                r#"schema = 2
                name = "toy"
                supports = ["counter-add", "counter-read", "enqueue", "dequeue", {more}]
                service = {{ start = "toy", ports = {{ a = 7000 }}, ready = {{ port = "a" }} }}
                client.run = ["toy-client"]"#
            );
            let mut plan = Plan::new("toy", 1);
            plan.workload.name = workload.into();
            plan.system.guarantee_overrides = vec![guarantee.into()];
            let registry = Registry::builtin().with_system_toml("toy", &text);
            validate(plan, &registry, Consent::default()).is_ok()
        };
        for guarantee in ["fifo=true", "writes_once=true"] {
            assert!(is_accepted("", "queue", guarantee));
            assert_eq!(is_accepted(r#""ack""#, "queue", guarantee), guarantee == "fifo=true");
            assert!(!is_accepted("", "counter", guarantee));
        }
    }

    #[test]
    fn a_store_without_cas_is_overwritten_and_large_values_need_text() {
        let workload = |more: &str, load| {
            let text = format!(
                r#"schema = 2
                name = "toy"
                supports = ["read", "write", {more}]
                service = {{ start = "toy", ports = {{ a = 7000 }}, ready = {{ port = "a" }} }}
                client.run = ["toy-client"]"#
            );
            let mut plan = Plan::new("toy", 1);
            let steps = vec![Step::Load(load), Step::inject(built_in("kill:victim"))];
            plan.faults.scenario = Some(Scenario::of_steps(steps));
            let registry = Registry::builtin().with_system_toml("toy", &text);
            let test = validate(plan, &registry, Consent::default());
            test.map_or_else(|error| error.to_string(), |test| test.plan.workload.name)
        };
        assert_eq!(workload(r#""cas""#, Load::Full), "register");
        assert_eq!(workload("", Load::Full), "overwrite");
        assert_eq!(workload(r#""write-text", "read-text""#, Load::Large), "overwrite");
        assert!(workload("", Load::Large).contains("the load `large` needs"));
    }

    #[test]
    fn the_default_clock_jump_keeps_to_a_declared_bound() {
        let mut plan = Plan::new("etcd", 1);
        plan.workload.name = "lock".into();
        plan.system.guarantee_overrides = vec!["clock_error=250ms".into()];
        let test = validate(plan, &Registry::builtin(), Consent::default()).unwrap();
        assert_eq!(test.plan.faults.faults.last().unwrap().to_string(), "clock:jump=-250ms");
    }

    #[test]
    fn what_a_run_would_ignore_is_refused() {
        let builtin = Registry::builtin();
        let Ok(RegisteredSystem::Described(etcd)) = builtin.system("etcd") else { panic!() };
        let text = etcd.text.replace("\nlinearizability =", "\nlinearisability =");
        let mut plan = Plan::new("mine", 7);
        plan.system.guarantee_overrides = vec!["writes_once=true".into(), "fencing=false".into()];
        let registry = builtin.with_system_toml("mine", &text);
        let error =
            validate(plan, &registry, Consent::default()).map(drop).unwrap_err().to_string();
        assert!(
            error.contains("[vendor_statements] has the unknown key `linearisability`"),
            "{error}"
        );
        assert!(error.contains("the register workload cannot check writes_once"), "{error}");
        assert!(!error.contains("fencing=false"), "{error}");
    }

    #[test]
    fn a_plan_can_name_added_components() {
        let builtin = Registry::builtin();
        let Ok(RegisteredSystem::Described(etcd)) = builtin.system("etcd") else { panic!() };
        let client = *builtin.clients.iter().find(|kind| kind.name == "etcd").unwrap();
        let fault = builtin.nemeses.kinds()[0].clone();
        let mut plan = Plan::new("mine", 7);
        plan.faults.faults = vec![built_in("mine")];
        let resolves =
            |registry: &Registry| validate(plan.clone(), registry, Consent::default()).map(drop);
        let registry = builtin
            .with_system_toml("mine", &etcd.text.replace("kind = \"etcd\"", "kind = \"mine\""))
            .with_nemesis(NemesisKind { name: "mine".into(), ..fault });
        assert!(resolves(&registry).is_err());
        resolves(&registry.with_client(ClientKind { name: "mine", ..client })).unwrap();
    }
}
