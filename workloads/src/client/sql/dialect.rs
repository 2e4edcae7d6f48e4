//! The statements in which SQL stores differ. Each is a setting, with a default for each protocol.

use deposed_core::{EndpointConfig, SettingError};

/// The templates of the statements. `{name}` stands for a value, and `;` separates statements.
#[derive(Clone)]
pub(super) struct Dialect<Text = String> {
    /// Starts a transaction at the level `{isolation}`.
    pub(super) begin: Text,
    /// Creates `{table}` with the text columns `k`, its key, and `v`.
    pub(super) create_table: Text,
    /// Creates `{table}` with the integer key `id`, the indexed integer `sk`, and the text column `v`.
    pub(super) create_list_table: Text,
    /// Inserts `{values}` as the `{columns}` of `{table}` or, if the row's `{key}` is taken, sets `v` to `{new}`.
    pub(super) upsert: Text,
    /// The expression for the present `v` of `{table}`, followed by the text `{suffix}`.
    pub(super) concat: Text,
    /// The clause that locks the rows of a `SELECT`.
    pub(super) for_update: Text,
}

impl Dialect {
    /// Reads the statements from the settings of the same names.
    pub(super) fn new(
        config: &EndpointConfig,
        defaults: &Dialect<&str>,
    ) -> Result<Self, SettingError> {
        let statement = |name: &str, default: &str, placeholders: &[&str]| {
            let text = config.settings.get(name).map_or(default, String::as_str);
            let mut used = text.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
            match used.find(|word| !placeholders.contains(word)) {
                None => Ok(text.to_owned()),
                Some(word) => Err(SettingError::unusable(
                    name,
                    format!("`{{{word}}}` means nothing here; the default is `{default}`"),
                )),
            }
        };
        Ok(Self {
            begin: statement("begin", defaults.begin, &["isolation"])?,
            create_table: statement("create_table", defaults.create_table, &["table"])?,
            create_list_table: statement(
                "create_list_table",
                defaults.create_list_table,
                &["table"],
            )?,
            upsert: statement(
                "upsert",
                defaults.upsert,
                &["table", "columns", "values", "key", "new"],
            )?,
            concat: statement("concat", defaults.concat, &["table", "suffix"])?,
            for_update: statement("for_update", defaults.for_update, &[])?,
        })
    }
}

/// Puts values in place of the `{name}`s of a template.
pub(super) fn fill(template: &str, values: &[(&str, &str)]) -> String {
    let mut text = template.to_owned();
    for (name, value) in values {
        text = text.replace(&format!("{{{name}}}"), value);
    }
    text
}

/// Splits a template into its statements.
pub(super) fn statements(text: &str) -> impl Iterator<Item = &str> {
    text.split(';').map(str::trim).filter(|statement| !statement.is_empty())
}
