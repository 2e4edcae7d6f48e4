//! The agent executable. Its subcommands are internal: `serve`, `watchdog`, `hold NAME`, `forward`, `heal`,
//! `guard`, `enter ...`,
//! `service ...`, `client ...`, `client-watchdog PREFIX` and `image DIR ...`. Under the name `power-switch` it is the command of
//! that name.

use std::io::Write;
use std::process::ExitCode;

use deposed_agent::command::become_client;
use deposed_agent::deployment::{run_guard, service_command};
use deposed_agent::member::run_inside;
use deposed_agent::{
    AgentError, Holder, StateDir, client_watchdog, heal, image, power_switch, run_watchdog, serve,
};

fn main() -> ExitCode {
    let mut args: Vec<String> = std::env::args().skip(1).collect();
    let state = match args.first().map(String::as_str) {
        Some("--home") if args.len() > 2 => {
            let dirs: Vec<String> = args.drain(..3).skip(1).collect();
            StateDir::inherit(&dirs[0], &dirs[1])
        }
        _ => StateDir::default(),
    };
    let is_power_switch =
        std::env::args().next().is_some_and(|name| name.ends_with("power-switch"));
    let done = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [node] if is_power_switch => power_switch::power_off(&state, node),
        _ if is_power_switch => Err(AgentError::new("start", "expected the name of one node")),
        ["serve"] => serve(&state, std::io::stdin().lock(), std::io::stdout())
            .map_err(|error| AgentError::new("speak to the controller", error)),
        ["watchdog"] => run_watchdog(&state),
        ["hold", name] => Holder::new(&state, name).run(),
        ["forward"] => deposed_agent::network::forward(&state),
        ["guard"] => run_guard(&state),
        ["enter", main, script] => return run_inside(main, script),
        ["heal"] => heal(&state),
        ["service", ref args @ ..] => service_command(&state, args),
        ["client", program, ref args @ ..] => Err(become_client(&state, program, args)),
        ["client-watchdog", prefix] => client_watchdog::run(prefix),
        ["image", dir, ref args @ ..] => return image::main(dir.as_ref(), args),
        _ => {
            Err(AgentError::new("start", "unknown subcommand; this program is internal to deposed"))
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{error}");
            ExitCode::FAILURE
        }
    }
}
