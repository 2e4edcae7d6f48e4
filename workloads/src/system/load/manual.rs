//! `[vendor_statements]`, `[protections]` and `[timers]`: what a description repeats from the vendor's manual.

use deposed_core::plan::{Protection, Timer, VendorStatement};

use super::template::Renderer;
use crate::system::schema::SystemFile;

/// Renders each `statement (source)`. A statement that renders as nothing does not apply to these options.
pub(super) fn statements(file: &SystemFile, r: &mut Renderer<'_>) -> Vec<VendorStatement> {
    let statement = |(subject, template): (&String, _)| {
        let text = r.text(&format!("vendor_statements.{subject}"), template);
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let cited = text.strip_suffix(')').and_then(|text| text.rsplit_once(" ("));
        let (quote, source) = cited.unwrap_or((&text, ""));
        (!quote.is_empty()).then(|| VendorStatement {
            subject: subject.clone(),
            quote: quote.into(),
            source: source.into(),
        })
    };
    file.vendor_statements.iter().filter_map(statement).collect()
}

/// Validates that each protection has two states, and sets options to values that they accept.
pub(super) fn protections(file: &SystemFile, r: &mut Renderer<'_>) -> Vec<Protection> {
    let mut protections = Vec::new();
    for (name, section) in &file.protections {
        let field = format!("protections.{name}");
        for (option, value) in section.on.iter().chain(&section.off) {
            let Some(declared) = file.options.get(option) else {
                r.error(&field, section, format!("`{option}` is not under [options]"));
                continue;
            };
            if !declared.values.is_empty() && !declared.values.contains(value) {
                let permitted = declared.values.join(" or ");
                r.error(&field, section, format!("`{option}` must be {permitted}, not `{value}`"));
            }
        }
        let is_switched =
            |(option, on): (&String, &String)| section.off.get(option).is_some_and(|off| off != on);
        if !section.on.iter().any(is_switched) {
            r.error(&field, section, "`off` must give another value to one of the options of `on`");
        }
        if section.prevents.is_empty() {
            r.error(&field, section, "`prevents` must name a guarantee or an anomaly");
        }
        protections.push(Protection {
            name: name.clone(),
            prevents: section.prevents.clone(),
            on: section.on.clone(),
            off: section.off.clone(),
            workloads: section.workloads.clone(),
            faults: section.faults.clone(),
            after: section.after.clone(),
            note: section.note.clone(),
            ..Protection::default()
        });
    }
    protections
}

/// Renders the value of each timer, and the vendor's default for it.
pub(super) fn timers(file: &SystemFile, r: &mut Renderer<'_>) -> Vec<Timer> {
    let mut timers = Vec::new();
    for (name, entry) in &file.timers {
        let value = r.duration(&format!("timers.{name}.value"), &entry.value);
        let vendor = r.duration(&format!("timers.{name}.vendor"), &entry.vendor);
        if let (Some(value), Some(vendor)) = (value, vendor) {
            timers.push(Timer { name: name.clone(), value, vendor });
        }
    }
    timers
}
