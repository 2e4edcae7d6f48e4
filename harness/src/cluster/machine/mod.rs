//! Out-of-band control of a node's machine, through a lab's socket or the user's power commands.

mod lab;
mod power;

use deposed_core::MachineControl;

use super::inventory::NodeSpec;

/// Returns the machine control that the inventory provides for a node. Makes no connection.
pub fn machine_control(spec: &NodeSpec) -> Option<Box<dyn MachineControl>> {
    match &spec.power {
        Some(commands) => Some(Box::new(power::PowerControl::new(spec, commands))),
        None => Some(Box::new(lab::LabControl::of(spec)?)),
    }
}
