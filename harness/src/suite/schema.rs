//! The JSON Schema of a suite file.

use clap::{Arg, ArgAction, Command};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value, json};

use super::file::SuiteFile;

/// Returns the schema. Besides its own keys, a cell takes the long options of `flags`.
pub(crate) fn suite_schema(generator: SchemaGenerator, flags: &Command) -> Schema {
    let mut schema = generator.into_root_schema_for::<SuiteFile>();
    let cell = schema.pointer_mut("/definitions/Entry").expect("a suite has cells");
    // `system` may come from the defaults or from the matrix instead.
    cell["required"] = json!([]);
    cell["additionalProperties"] = false.into();
    let keys = &mut cell["properties"];
    // A cell has `seeds` instead of `--seed`.
    for flag in flags.get_arguments().filter(|flag| flag.get_id() != "seed") {
        if let Some(name) = flag.get_long() {
            keys[name] = flag_schema(flag);
        }
    }
    keys["matrix"] = json!({
        "description": "Keys with lists of values. Each combination is a cell.",
        "type": "object",
    });
    keys["exclude"] = json!({
        "description": "Combinations of the matrix to leave out.",
        "type": "array",
        "items": { "type": "object" },
    });
    schema
}

fn flag_schema(flag: &Arg) -> Value {
    let description = flag.get_long_help().or(flag.get_help());
    let description = description.map(ToString::to_string).unwrap_or_default();
    let choices = flag.get_possible_values();
    let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
    let mut schema = match flag.get_action() {
        ArgAction::SetTrue => json!({ "type": "boolean" }),
        ArgAction::Append => json!({ "type": ["string", "array", "object"] }),
        _ if !choices.is_empty() => json!({ "enum": choices }),
        _ if flag.get_id() == "scenario" => json!({ "type": ["string", "object"] }),
        _ => json!({ "type": ["string", "number"] }),
    };
    schema["description"] = description.into();
    schema
}
