//! Starts a validation, a comparison or a suite from Rust. Like any run in a lab, this needs root.
//!
//! ```sh
//! cargo run --example campaigns -- validate etcd 20m
//! ```

#![expect(clippy::print_stdout, reason = "it is a program")]

use deposed::campaign::{Budget, Comparison, Suite, Validation};
use deposed::{Design, Registry};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let campaigns = &deposed::campaigns(Registry::builtin());
    let [_, kind, name, time] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: campaigns validate|compare|suite NAME TIME".into());
    };
    let (design, time) = (Design::new(name), humantime::parse_duration(time)?);
    let title = match kind.as_str() {
        "validate" => {
            let budget = Some(Budget::Time(time));
            Validation { design, budget, ..Validation::default() }.run(campaigns)?.1.title()
        }
        "compare" => {
            let mut comparison = Comparison { design, budget: Some(time), ..Comparison::default() };
            comparison.variations.against.push(Design { lab_nodes: Some(1), ..Design::default() });
            comparison.run(campaigns)?.1.title()
        }
        _ => {
            Suite { suite: name.clone(), budget: Some(time), ..Suite::default() }
                .run(campaigns)?
                .text
        }
    };
    println!("{title}");
    Ok(())
}
