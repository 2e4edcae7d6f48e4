//! Expands the matrix of an entry in a suite file into its combinations.

use toml::{Table, Value};

/// Expands `matrix` and applies `exclude`. Returns each combination's name suffix and keys.
pub(super) fn combinations(mut keys: Table) -> Result<Vec<(String, Table)>, String> {
    let matrix = keys.remove("matrix").map_or(Ok(Table::new()), Value::try_into);
    let matrix = matrix.map_err(|_| "`matrix` must be a table of lists")?;
    let exclusions = keys.remove("exclude").map_or(Ok(Vec::<Table>::new()), Value::try_into);
    let exclusions = exclusions.map_err(|_| "`exclude` must be a list of tables")?;
    let mut all = vec![(String::new(), keys)];
    for (path, values) in leaves(&matrix) {
        let values =
            values.as_array().ok_or(format!("`matrix.{}` must be a list", path.join(".")))?;
        let prefix = match path[..] {
            ["system" | "workload" | "faults" | "store-version" | "store-image"] | [] => {
                String::new()
            }
            [.., name] => format!("{name}="),
        };
        let vary = |(suffix, keys): &(String, Table), value: &Value| {
            let single = |key: &str, value| Table::from_iter([(key.to_owned(), value)]);
            let nested =
                path[1..].iter().rfold(value.clone(), |inner, key| single(key, inner).into());
            (
                format!("{suffix}/{prefix}{}", text(value)),
                merged(keys.clone(), &single(path[0], nested)),
            )
        };
        all = all
            .iter()
            .flat_map(|partial| values.iter().map(|value| vary(partial, value)))
            .collect();
    }
    let excludes = |exclusion: &Table, keys: &Table| {
        leaves(exclusion).iter().all(|leaf| leaves(keys).contains(leaf))
    };
    if let Some(unused) = exclusions.iter().find(|e| !all.iter().any(|(_, keys)| excludes(e, keys)))
    {
        return Err(format!(
            "the exclusion {} matches no combination",
            Value::from(unused.clone())
        ));
    }
    all.retain(|(_, keys)| !exclusions.iter().any(|exclusion| excludes(exclusion, keys)));
    if all.is_empty() { Err("the matrix has no combinations".into()) } else { Ok(all) }
}

/// Overrides the keys of `base`, merging nested tables.
pub(super) fn merged(mut base: Table, overrides: &Table) -> Table {
    for (key, value) in overrides {
        let value = match (base.get(key), value) {
            (Some(Value::Table(old)), Value::Table(new)) => merged(old.clone(), new).into(),
            _ => value.clone(),
        };
        base.insert(key.clone(), value);
    }
    base
}

/// Lists the values that are not tables, each with the keys that lead to it.
pub(super) fn leaves(table: &Table) -> Vec<(Vec<&str>, &Value)> {
    let mut all = Vec::new();
    for (key, value) in table {
        let below = value.as_table().map_or_else(|| vec![(Vec::new(), value)], leaves);
        all.extend(
            below.into_iter().map(|(path, leaf)| ([vec![key.as_str()], path].concat(), leaf)),
        );
    }
    all
}

pub(super) fn pairs(table: &Table) -> Vec<(String, String)> {
    leaves(table).into_iter().map(|(path, value)| (path.join("."), text(value))).collect()
}

pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}
