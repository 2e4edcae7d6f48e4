//! The nodes' disks: ext4 images on loop devices.

pub(crate) mod disks;
pub(crate) mod loop_device;
pub(crate) mod power_loss;
