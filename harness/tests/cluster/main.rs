//! Tests on real labs, SSH servers and virtual machines. They need root.
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "tests fail by panicking, and show figures"
)]

mod bastion;
mod doctor;
mod lab;
mod power;
mod ssh;
mod sshd;
mod sudo;
mod support;
mod vm;
