//! Out-of-band control of a node's machine, through a lab's socket or the user's power commands.

mod lab;
mod power;

use deposed_core::{MachineControl, MachineError};

use super::inventory::NodeSpec;

/// Returns the machine control that the inventory provides for a node. Makes no connection.
pub fn machine_control(spec: &NodeSpec) -> Option<Box<dyn MachineControl>> {
    match &spec.power {
        Some(commands) => Some(Box::new(power::PowerControl::new(spec, commands))),
        None => Some(Box::new(lab::LabControl::of(spec)?)),
    }
}

/// Returns whether a node's SSH server does not even greet, as when its machine is off or hangs.
pub(crate) async fn is_dark(spec: &NodeSpec) -> bool {
    !super::ssh::responds(spec).await
}

/// Switches a machine that does not answer off and on again, if it has power commands.
pub(crate) async fn power_cycle(spec: &NodeSpec) -> Result<(), MachineError> {
    let Some(commands) = &spec.power else { return Ok(()) };
    power::PowerControl::new(spec, commands).cycle().await
}
