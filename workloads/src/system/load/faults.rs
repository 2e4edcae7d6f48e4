//! Rendering of the faults, the changes of membership and the recovery procedure that a `system.toml` defines.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_core::{
    CustomFault, FaultScripts, Membership, MembershipScripts, Node, NodeState, RecoveryProcedure,
    quote,
};

use super::options::is_secret;
use super::template::Renderer;
use crate::system::schema::{IDENTIFIER_RULE, SystemFile, is_identifier};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);
/// The start of a script in a container, whose root may be read-only.
const ENTER_SCRATCH_DIR: &str = "set -e; mkdir -p /dev/shm/deposed; cd /dev/shm/deposed";

/// Lists the faults of a file, without scripts.
pub(super) fn declare(file: &SystemFile) -> Vec<CustomFault> {
    let faults = file.faults.iter().map(|(name, section)| CustomFault {
        name: name.clone(),
        about: section.about.clone(),
        target: section.target.as_deref().map(deposed_core::Target::parse),
        operation: section.operation,
        effect: section.effect,
        disruptive: section.disruptive,
        destructive: section.destructive,
        timeout: section.timeout.unwrap_or(DEFAULT_TIMEOUT),
        scripts: BTreeMap::new(),
    });
    faults.collect()
}

/// Returns the membership of a file, without scripts.
pub(super) fn declare_membership(file: &SystemFile) -> Option<Membership> {
    file.membership.as_ref().map(|section| Membership {
        stop_first: section.stop_first,
        start_first: section.start_first,
        wipe: section.wipe,
        timeout: section.timeout.unwrap_or(DEFAULT_MEMBERSHIP_TIMEOUT),
        scripts: BTreeMap::new(),
    })
}

/// Returns the recovery procedure of a file, without scripts.
pub(super) fn declare_recovery(file: &SystemFile) -> Option<RecoveryProcedure> {
    let section = file.recover.as_ref()?;
    let timeout = section.timeout.unwrap_or(DEFAULT_TIMEOUT);
    Some(RecoveryProcedure { scripts: BTreeMap::new(), timeout, after: section.after.clone() })
}

/// Reports the commands that need the node's file of commands, which a container cannot see.
fn refuse_in_containers(file: &SystemFile, r: &mut Renderer<'_>) {
    let mut commands = Vec::new();
    for (name, fault) in &file.faults {
        let steps = [&fault.inject, &fault.verify].into_iter().chain(&fault.heal);
        commands.extend(steps.chain(&fault.verify_healed).map(|at| (format!("faults.{name}"), at)));
    }
    commands.extend(file.recover.iter().map(|section| ("recover.run".into(), &section.run)));
    commands
        .extend(file.membership.iter().map(|section| ("membership.list".into(), &section.list)));
    for (field, command) in commands {
        if command.contains("deposed_service") {
            r.error(&field, command, "a container has no `deposed_service`");
        }
        for (name, option) in &file.options {
            let uses = [format!("options.{name}"), format!("['{name}']"), format!("[\"{name}\"]")];
            if is_secret(name, option) && uses.iter().any(|text| command.contains(text)) {
                let message = format!(
                    "with [containers] this command is recorded, so it cannot have the secret \
                     `{name}`; read it from the container's environment or files"
                );
                r.error(&field, command, message);
            }
        }
    }
}

/// Adds the node's scripts to `faults`, `membership` and `recovery`, and returns the path and contents of the
/// file that they call. The commands are kept on the node because they may contain secrets.
pub(super) fn render(
    file: &SystemFile,
    nodes: &[Node],
    faults: &mut [CustomFault],
    membership: Option<&mut Membership>,
    recovery: Option<&mut RecoveryProcedure>,
    r: &mut Renderer<'_>,
) -> Option<(String, String)> {
    let state = NodeState::new(&file.name, r.node);
    let path = state.path("faults/commands.sh");
    let mut cases = String::new();
    let is_container = file.containers.is_some();
    if is_container {
        refuse_in_containers(file, r);
    }
    let mut add_case = |case: &str, command: String| {
        if is_container {
            return format!("{ENTER_SCRATCH_DIR}\n{command}");
        }
        cases += &format!("{case}) eval {} ;;\n", quote(&command));
        format!("sh -e {} {case}", quote(&path))
    };
    for (fault, (name, section)) in faults.iter_mut().zip(&file.faults) {
        let field = format!("faults.{name}");
        if !is_identifier(name) {
            r.error(&field, section, IDENTIFIER_RULE);
        }
        if section.heal.is_some() != section.verify_healed.is_some() {
            r.error(&field, section, "`heal` and `verify_healed` require each other");
        }
        if section.operation.is_some() && section.heal.is_some() {
            r.error(
                &field,
                section,
                "an `operation` is over when `inject` ends, so it has no `heal`",
            );
        }
        if !r.has_role(section.role.as_ref()) {
            continue;
        }
        let mut add = |step: &str, template| {
            let command = r.command(&format!("faults.{name}.{step}"), template);
            add_case(&format!("{name}.{step}"), command)
        };
        let scripts = FaultScripts {
            inject: add("inject", &section.inject),
            verify: add("verify", &section.verify),
            // After teardown there is nothing left to heal.
            heal: section.heal.as_ref().map(|heal| match is_container {
                true => add("heal", heal),
                false => format!("[ ! -e {} ] || {}", quote(&path), add("heal", heal)),
            }),
            verify_healed: section
                .verify_healed
                .as_ref()
                .map(|verify| add("verify_healed", verify)),
        };
        fault.scripts.insert(r.node.name.to_string(), scripts);
    }
    if let Some((membership, section)) = membership.zip(file.membership.as_ref()) {
        let list = add_case("membership/list", r.command("membership.list", &section.list));
        let mut scripts = MembershipScripts { list, ..MembershipScripts::default() };
        let this = r.node;
        for (index, member) in nodes.iter().enumerate().filter(|(_, node)| *node != this) {
            let mut script = |step: &str, template| {
                let field = format!("membership.{step}");
                let command = r.command_about((index, member), &field, template);
                add_case(&format!("membership/{step}/{index}"), command)
            };
            if let Some(remove) = &section.remove {
                scripts.remove.insert(member.name.to_string(), script("remove", remove));
            }
            if let Some(add) = &section.add {
                scripts.add.insert(member.name.to_string(), script("add", add));
            }
        }
        membership.scripts.insert(this.name.to_string(), scripts);
    }
    if let Some((recovery, section)) = recovery.zip(file.recover.as_ref()) {
        let script = add_case("recover/run", r.command("recover.run", &section.run));
        recovery.scripts.insert(r.node.name.to_string(), script);
    }
    let helper = format!("deposed_service() {{ {} \"$1\" \"$2\"; }}", state.service_command());
    (!cases.is_empty())
        .then(|| (path, format!("{helper}\ncd \"${{0%/*}}\"\ncase $1 in\n{cases}esac\n")))
}
