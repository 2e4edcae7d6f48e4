//! The `deposed` binary.

fn main() -> std::process::ExitCode {
    deposed::main(deposed::Registry::builtin())
}
