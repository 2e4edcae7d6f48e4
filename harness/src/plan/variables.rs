//! `${NAME}` in a value stands for a variable of the environment. That is how a secret is given without
//! appearing in a file or a command line.

/// Lists the names of the variables in a text.
pub(crate) fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0))
}

/// Replaces the variables whose names `is_wanted` selects by their values.
pub(crate) fn expand(text: &str, is_wanted: impl Fn(&str) -> bool) -> Result<String, String> {
    let mut parts = text.split("${");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').ok_or("`${` has no closing brace")?;
        let value = std::env::var(name)
            .map_err(|_| format!("the environment variable {name} is not set"))?;
        expanded += &if is_wanted(name) { value } else { format!("${{{name}}}") };
        expanded += rest;
    }
    Ok(expanded)
}

/// Puts the variables of `text` back in place of their values in a message.
pub(crate) fn hide(text: &str, mut message: String) -> String {
    for name in names(text) {
        // A shorter value would match parts of other words.
        if let Some(value) = std::env::var(name).ok().filter(|value| value.len() >= 4) {
            message = message.replace(&value, &format!("${{{name}}}"));
        }
    }
    message
}
