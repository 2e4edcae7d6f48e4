//! The addresses in commands and variables that hold only on the author's machine.
//!
//! Each is replaced by a template expression between two [`MARK`]s, which `describe` writes out.

use regex::{Captures, Regex};

use super::container::Container;
use super::ports;
use super::syntax::Service;

/// The delimiter around an expression. No argument or variable of a process can contain it.
pub(super) const MARK: char = '\0';

/// Makes a container advertise its node instead of the loopback address, and its own port instead of the
/// published one. Both are how clients reach it.
pub(super) fn advertise_node(one: &mut Container, service: &Service) {
    let loopback =
        Regex::new(r"\b(?:localhost|127\.0\.0\.1)\b(?::(\d+))?").expect("the pattern is valid");
    let own = |found: &Captures<'_>| match found.get(1).map(|port| port.as_str()) {
        None => format!("{MARK}node.addr{MARK}"),
        Some(port) => {
            let port = ports::behind(service, port).map_or(port.into(), |port| port.to_string());
            format!("{MARK}node.addr{MARK}:{port}")
        }
    };
    // The value of an option is in the same word, or in the next.
    let mut option = String::new();
    let words = one.command.iter_mut().map(|word| {
        let previous = std::mem::take(&mut option);
        match word.split_once('=').filter(|_| word.starts_with('-')) {
            Some((name, _)) => (name.to_owned(), word),
            None => {
                option.extend(word.starts_with('-').then(|| word.clone()));
                (previous, word)
            }
        }
    });
    for (name, text) in words.chain(one.env.iter_mut().map(|(name, value)| (name.clone(), value))) {
        if super::words::has_word(&name, "advertise advertised") && loopback.is_match(text) {
            *text = loopback.replace_all(text, own).into_owned();
            one.omissions
                .push(format!("the loopback address in {name}, for which the node's stands"));
        }
    }
}

/// Replaces the fixed addresses of containers, which are listed by node, with those of the nodes.
pub(super) fn replace_fixed(one: &mut Container, fixed: &[Option<String>]) {
    let pattern = Regex::new(r"\b\d+(\.\d+){3}\b").expect("the pattern is valid");
    let of_node = |found: &Captures<'_>| match fixed
        .iter()
        .position(|address| address.as_deref() == Some(&found[0]))
    {
        Some(index) => format!("{MARK}nodes[{index}].addr{MARK}"),
        None => found[0].to_owned(),
    };
    let words = one.command.iter_mut().chain(one.health.iter_mut().flatten());
    for text in words.chain(one.env.values_mut()) {
        *text = pattern.replace_all(text, of_node).into_owned();
    }
}
