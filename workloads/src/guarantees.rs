//! What a system claims with the options chosen: `[guarantees]` of its file.
//!
//! `mutex`, `fencing`, `linearizable_reads`, `durability`, `writes_once` and `validated_tokens` are
//! true or false. `lease` is false, or how far clocks may be apart in milliseconds. What each means
//! stands with [`Guarantees`].

use std::collections::BTreeMap;

use deposed_checkers::Guarantees;
use deposed_core::Node;

use crate::mistakes::Mistakes;
use crate::system_file::SystemFile;
use crate::template::Scope;

/// The claims of a file; what is wrong goes to `mistakes`. A file without any claims everything.
pub(crate) fn render(
    file: &SystemFile,
    nodes: &[Node],
    options: &BTreeMap<String, String>,
    mistakes: &mut Mistakes<'_>,
) -> Guarantees {
    if file.guarantees.is_empty() || nodes.is_empty() {
        return Guarantees::default();
    }
    let scope = Scope::new(nodes, 0, options);
    let mut claims = Guarantees::default();
    for (name, value) in &file.guarantees {
        // Templates write `True`.
        let text = match value.get_ref() {
            toml::Value::String(template) => scope.render(template),
            other => Ok(other.to_string()),
        };
        if let Err(why) = text.and_then(|text| claims.set(name, &text)) {
            mistakes.at(value.span().start, &format!("guarantees.{name}"), &why);
        }
    }
    claims
}
