//! `[claims]` and `[prevents]`: what the vendor says about an anomaly, and which option prevents it.

use deposed_core::plan::{Claim, Protection};

use super::template::Renderer;
use crate::system::schema::SystemFile;

/// Renders each `statement (source)`. A claim that renders as nothing does not apply to these options.
pub(super) fn render(file: &SystemFile, r: &mut Renderer<'_>) -> Vec<Claim> {
    let claim = |(subject, template): (&String, _)| {
        let text = r.text(&format!("claims.{subject}"), template);
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let cited = text.strip_suffix(')').and_then(|text| text.rsplit_once(" ("));
        let (quote, source) = cited.unwrap_or((&text, ""));
        (!quote.is_empty()).then(|| Claim {
            subject: subject.clone(),
            quote: quote.into(),
            source: source.into(),
        })
    };
    file.claims.iter().filter_map(claim).collect()
}

/// Validates that each protection sets an option to a value that it accepts.
pub(super) fn protections(file: &SystemFile, r: &mut Renderer<'_>) -> Vec<Protection> {
    let mut protections = Vec::new();
    for (subject, entry) in &file.prevents {
        let set = entry.set.get_ref();
        let valid = set.split_once('=').filter(|(name, value)| {
            let values = file.options.get(*name).map(|option| &option.values);
            values.is_some_and(|values| {
                values.is_empty() || values.iter().any(|known| known == value)
            })
        });
        let error = || {
            format!(
                "expected OPTION=VALUE with an option under [options] and one of its values, but found `{set}`"
            )
        };
        if let Some((option, value)) =
            r.check(&format!("prevents.{subject}.set"), &entry.set, valid.ok_or_else(error))
        {
            let (subject, note) = (subject.clone(), entry.note.clone());
            protections.push(Protection {
                subject,
                option: option.into(),
                value: value.into(),
                note,
            });
        }
    }
    protections
}
