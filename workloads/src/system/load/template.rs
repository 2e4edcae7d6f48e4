//! Rendering of the Jinja templates in a `system.toml` for one node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use deposed_core::{Node, POWER_SWITCH, StoreBuild, quote};
use minijinja::{Environment, ErrorKind, UndefinedBehavior, Value};

use super::options::SystemOptions;
use super::shell::{DELIMITER, bind_values, is_plain};
use crate::system::schema::{Scalar, ScalarValue, SystemFile, Template};
use crate::system::spanned::Spanned;

/// The template context of one node. It collects errors, so that all can be reported together;
/// a field with an error renders as empty text.
pub(super) struct Renderer<'a> {
    pub(super) node: &'a Node,
    /// The byte offset and the message of each error.
    pub(super) errors: BTreeSet<(usize, String)>,
    /// Every command that has been rendered, after its field. A dry run shows these, so it cannot
    /// miss one.
    pub(super) commands: Vec<(String, String)>,
    variables: BTreeMap<&'static str, Value>,
    pub(super) nodes: &'a [Node],
    /// The nodes of each role.
    roles: BTreeMap<String, Vec<Node>>,
    text: Environment<'static>,
    shell: Environment<'static>,
    /// The commands that precede every script.
    prelude: String,
    /// Whether the nodes are members of a store in containers.
    has_containers: bool,
    /// Whether a template has called `power_switch`.
    uses_power_switch: Arc<AtomicBool>,
}

impl<'a> Renderer<'a> {
    pub(super) fn new(
        file: &SystemFile,
        nodes: &'a [Node],
        index: usize,
        values: &BTreeMap<String, String>,
        options: &SystemOptions,
    ) -> Self {
        let mut text = Environment::new();
        text.set_undefined_behavior(UndefinedBehavior::Strict);
        text.add_filter("host", |addr: String| {
            if addr.parse::<Ipv6Addr>().is_ok() { format!("[{addr}]") } else { addr }
        });
        let node = &nodes[index];
        let all: Vec<Value> = nodes.iter().enumerate().map(node_value).collect();
        let (dir, bin) =
            options.store.clone().map(|store| (store.node_dir, store.node_bin)).unwrap_or_default();
        let version =
            options.store.as_ref().and_then(|store| store.version.clone()).unwrap_or_default();
        let store = BTreeMap::from([("dir", dir), ("bin", bin), ("version", version)]);
        let uses_power_switch = Arc::<AtomicBool>::default();
        let is_called = Arc::clone(&uses_power_switch);
        let power_switch = move || {
            is_called.store(true, Ordering::Relaxed);
            POWER_SWITCH
        };
        let mut renderer = Self {
            node,
            nodes,
            uses_power_switch,
            has_containers: file.containers.is_some(),
            errors: BTreeSet::new(),
            commands: Vec::new(),
            variables: BTreeMap::from([
                ("nodes", Value::from(all.clone())),
                ("peers", socket_list(nodes.iter())),
                ("others", socket_list(nodes.iter().filter(|other| *other != node))),
                ("options", Value::from(values.clone())),
                ("power_switch", Value::from_function(power_switch)),
                ("program", Value::from_function(program)),
                ("run_id", Value::from(options.run_id.clone())),
                ("store", Value::from(store)),
                ("python_client", Value::from(crate::PYTHON_CLIENT)),
                ("python_volume", Value::from(include_str!("../../../examples/volume.py"))),
            ]),
            roles: BTreeMap::new(),
            shell: shell_environment(text.clone()),
            text,
            prelude: String::new(),
        };
        if renderer.has_containers {
            renderer.undefine("power_switch");
        }
        renderer.use_build(options.store.as_ref());
        let mut roles = BTreeMap::new();
        for (name, condition) in &file.roles {
            let mut members = all.clone();
            members.retain(|candidate| {
                renderer.define("node", candidate.clone());
                let test = format!("{{% if {} %}}yes{{% endif %}}", condition.get_ref());
                renderer.text(&format!("roles.{name}"), &Spanned::new(condition.span(), test))
                    == "yes"
            });
            let selected = nodes.iter().zip(&all).filter(|(_, value)| members.contains(value));
            renderer.roles.insert(name.clone(), selected.map(|(node, _)| node.clone()).collect());
            roles.insert(name.clone(), Value::from(members));
            renderer.define("roles", roles.clone());
        }
        renderer.define("node", all[index].clone());
        renderer
    }

    pub(super) fn uses_power_switch(&self) -> bool {
        self.uses_power_switch.load(Ordering::Relaxed)
    }

    /// Makes the commands that are rendered from now on find the programs of `build` first.
    pub(super) fn use_build(&mut self, build: Option<&StoreBuild>) {
        let export =
            |build: &StoreBuild| format!("export PATH={}:\"$PATH\"\n", quote(&build.node_bin));
        self.prelude = build.map(export).unwrap_or_default();
    }

    pub(super) fn define(&mut self, name: &'static str, value: impl Into<Value>) {
        self.variables.insert(name, value.into());
    }

    /// Makes the variables `node` and `nodes` stand for `nodes`, which differ from the cluster's only in their addresses.
    pub(super) fn define_nodes(&mut self, nodes: &[Node]) {
        let all = Vec::from_iter(nodes.iter().enumerate().map(node_value));
        if let Some(own) = nodes.iter().position(|node| node.name == self.node.name) {
            self.define("node", all[own].clone());
        }
        self.define("nodes", all);
    }

    pub(super) fn undefine(&mut self, name: &str) {
        self.variables.remove(name);
    }

    pub(super) fn error<T>(
        &mut self,
        field: &str,
        at: &Spanned<T>,
        message: impl std::fmt::Display,
    ) {
        self.errors.insert((at.span().start, format!("{field}: {message}")));
    }

    /// Records the error of `result`, unless it only follows from an earlier one in the same place.
    pub(super) fn check<T, V>(
        &mut self,
        field: &str,
        at: &Spanned<T>,
        result: Result<V, String>,
    ) -> Option<V> {
        if let Err(message) = &result
            && self.errors.iter().all(|(offset, _)| *offset != at.span().start)
        {
            self.error(field, at, message);
        }
        result.ok()
    }

    /// Whether a section with this `role` applies to the node. Without a role it applies to all.
    pub(super) fn has_role(&mut self, role: Option<&Spanned<String>>) -> bool {
        self.position_in(role).is_some()
    }

    /// Returns the position of the node among those that have `role`.
    pub(super) fn position_in(&mut self, role: Option<&Spanned<String>>) -> Option<usize> {
        self.nodes_with_role(role).iter().position(|node| node == self.node)
    }

    /// Returns the nodes that have `role`, or all if there is none.
    pub(super) fn nodes_with_role(&mut self, role: Option<&Spanned<String>>) -> Vec<Node> {
        let Some(role) = role else { return self.nodes.to_vec() };
        let known = self.roles.get(role.get_ref()).cloned();
        let known = known.ok_or_else(|| format!("`{}` is not defined in [roles]", role.get_ref()));
        self.check("role", role, known).unwrap_or_else(|| vec![self.node.clone()])
    }

    pub(super) fn text(&mut self, field: &str, template: &Template) -> String {
        let result = self.render(&self.text, template);
        self.check(field, template, result).unwrap_or_default()
    }

    pub(super) fn duration(
        &mut self,
        field: &str,
        template: &Template,
    ) -> Option<std::time::Duration> {
        let text = self.text(field, template);
        let time = humantime::parse_duration(&text)
            .map_err(|_| format!("`{text}` is not a duration such as 10s"));
        self.check(field, template, time)
    }

    pub(super) fn scalar(&mut self, field: &str, scalar: &Scalar) -> String {
        match scalar.get_ref() {
            ScalarValue::Template(text) => {
                self.text(field, &Spanned::new(scalar.span(), text.clone()))
            }
            ScalarValue::Integer(number) => number.to_string(),
            ScalarValue::Float(number) => format!("{number:?}"),
            ScalarValue::Boolean(value) => value.to_string(),
        }
    }

    pub(super) fn path(&mut self, field: &str, template: &Template) -> String {
        let path = self.text(field, template);
        let valid = path.starts_with('/') && !path.contains(|c: char| c.is_control() || c == '\\');
        let checked =
            valid.then_some(()).ok_or_else(|| format!("`{path}` is not a plain absolute path"));
        self.check(field, template, checked);
        path
    }

    /// Renders shell code, in which values are data.
    pub(super) fn shell(&mut self, field: &str, template: &Template) -> String {
        let result = self.render(&self.shell, template).and_then(|text| bind_values(&text));
        let result = result.and_then(|script| self.without_relays(script));
        self.check(field, template, result).unwrap_or_default()
    }

    /// Fails if a script has the address of another member. That is a loopback address of the controller, which
    /// in a container would lead to the container itself. The member's own becomes 127.0.0.1.
    fn without_relays(&self, script: String) -> Result<String, String> {
        if !self.has_containers {
            return Ok(script);
        }
        let own = self.variables.contains_key("node").then_some(self.node.addr);
        let is_foreign = |addr: IpAddr| {
            Some(addr) != own
                && self.nodes.iter().any(|node| addr == node.addr || addr == node.client_addr())
        };
        let words = script.split(|c: char| !c.is_ascii_digit() && c != '.');
        if words.filter_map(|word| word.parse().ok()).any(is_foreign) {
            return Err("with [containers], the addresses of other members and of the Service \
                        work only in [client]; use their host names in a command"
                .into());
        }
        Ok(script.replace(&self.node.addr.to_string(), "127.0.0.1"))
    }

    /// Renders a shell command that finds the programs of the selected store build first.
    pub(super) fn command(&mut self, field: &str, template: &Template) -> String {
        let command = self.prelude.clone() + &self.shell(field, template);
        self.commands.push((field.into(), command.clone()));
        command
    }

    /// Renders a command that is about another node, which it knows as `member`.
    pub(super) fn command_about(
        &mut self,
        member: (usize, &Node),
        field: &str,
        template: &Template,
    ) -> String {
        self.define("member", node_value(member));
        let command = self.prelude.clone() + &self.shell(field, template);
        self.undefine("member");
        self.commands.push((format!("{field} {}", member.1.name), command.clone()));
        command
    }

    /// Explains a template's use of something that only the user can know about real hosts.
    fn missing_setting(&self, source: &str) -> Option<String> {
        let Node { spare_addr, interface, .. } = self.node;
        let settings = [
            (
                "spare_addr",
                spare_addr.is_none(),
                "an address on the nodes' network that nothing uses",
            ),
            ("interface", interface.is_none(), "the network interface of the node's address"),
        ];
        let is_needed = |name: &str| source.contains(&format!(".{name}"));
        let (name, _, what) =
            settings.into_iter().find(|(name, is_unset, _)| *is_unset && is_needed(name))?;
        if self.has_containers {
            return Some(format!("a member of [containers] has no `{name}`"));
        }
        Some(format!("needs {what}: set `{name}` in cluster.toml"))
    }

    fn render(&self, environment: &Environment<'_>, source: &str) -> Result<String, String> {
        let template = environment.template_from_str(source).map_err(|e| explain(source, &e))?;
        // Strict mode alone would miss a misspelling in a branch that these options do not take.
        let unknown = template.undeclared_variables(false).into_iter().filter(|name| {
            !self.variables.contains_key(&**name)
                && environment.globals().all(|(global, _)| global != name)
        });
        if let Some(name) = unknown.min() {
            let known: Vec<&str> = self.variables.keys().copied().collect();
            return Err(format!("unknown variable `{name}`; use {}", known.join(", ")));
        }
        let text = template.render(&self.variables).map_err(|error| {
            self.missing_setting(source).unwrap_or_else(|| explain(source, &error))
        })?;
        // Jinja drops the final newline, which configuration files need.
        Ok(if source.ends_with('\n') { text + "\n" } else { text })
    }
}

/// Makes `environment` delimit the values that a shell would not read as one literal word.
fn shell_environment(mut environment: Environment<'static>) -> Environment<'static> {
    environment.set_formatter(|output, _, value| {
        let text = value.to_string();
        let special = text.is_empty() || !text.chars().all(is_plain);
        if special && !value.is_undefined() && !value.is_safe() {
            write!(output, "{DELIMITER}{text}{DELIMITER}")?;
        } else {
            output.write_str(&text)?;
        }
        Ok(())
    });
    environment
}

fn node_value((index, node): (usize, &Node)) -> Value {
    let mut fields = BTreeMap::from([
        ("name", Value::from(&*node.name)),
        ("addr", Value::from(node.addr.to_string())),
        ("client_addr", Value::from(node.client_addr().to_string())),
        ("index", Value::from(index)),
    ]);
    fields.extend(node.interface.as_deref().map(|name| ("interface", name.into())));
    fields.extend(node.spare_addr.map(|addr| ("spare_addr", addr.to_string().into())));
    Value::from(fields)
}

/// A template function from a port to the comma-separated socket addresses of `nodes`.
fn socket_list<'a>(nodes: impl Iterator<Item = &'a Node>) -> Value {
    let addrs: Vec<_> = nodes.map(|node| node.addr).collect();
    Value::from_function(move |port: u16| {
        addrs
            .iter()
            .map(|&addr| SocketAddr::new(addr, port).to_string())
            .collect::<Vec<_>>()
            .join(",")
    })
}

/// The path of a program installed next to deposed. deposed itself acts as `standbyd`.
fn program(name: String) -> String {
    let this = std::env::current_exe().unwrap_or_default();
    let sibling = this.with_file_name(&name);
    let path = if name == "standbyd" && !sibling.is_file() { this } else { sibling };
    path.display().to_string()
}

fn explain(source: &str, error: &minijinja::Error) -> String {
    let detail = error.detail().map_or_else(|| error.kind().to_string(), str::to_owned);
    match error.range().and_then(|range| source.get(range)).map(str::trim) {
        None | Some("") => detail,
        Some(code) if error.kind() == ErrorKind::UndefinedError => format!("`{code}` is undefined"),
        Some(code) => format!("{detail}, at `{code}`"),
    }
}
