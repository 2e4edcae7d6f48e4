//! The waivers that need a cause.
//!
//! A checker permits what a waived guarantee is about, such as a lost element. But a loss also shows
//! as a stale read of a register, or as a cycle: T1 appends 1, the primary fails, and T2 appends 2 to
//! the list without it. Such a finding is waived only if the store promises nothing under some
//! [`Symptom`], that symptom can show as this kind of anomaly, and a fault explains it in each example.

use deposed_checkers::{AnomalyKind, Guarantee, Guarantees};

use super::{Excuses, Symptom};
use crate::interval::Interval;

/// Returns the symptoms under which a system promises nothing, each with the setting that says so.
fn unpromised(guarantees: &Guarantees) -> impl Iterator<Item = (Symptom, &'static str)> {
    let all = [
        (Symptom::Rollback, "durability", !guarantees.durability),
        (Symptom::Damage, "damage", !guarantees.damage),
        (Symptom::WrongContents, "damage", !guarantees.damage),
        (Symptom::Amnesia, "survives_amnesia", !guarantees.survives_amnesia),
        // Only a system that declares a bound has a clock beyond it.
        (Symptom::WrongClock, "clock_error", true),
    ];
    all.into_iter().filter(|waiver| waiver.2).map(|(symptom, setting, _)| (symptom, setting))
}

/// Returns whether a symptom can show as an anomaly of this kind.
fn shows_as(symptom: Symptom, kind: &AnomalyKind) -> bool {
    use AnomalyKind as Kind;
    let guarantee = kind.guarantees()[0];
    let is_made_up =
        matches!(kind, Kind::ReadOfUnwrittenValue | Kind::Transactional("garbage-read"))
            || guarantee == Guarantee::Integrity && *kind != Kind::DuplicateId;
    match symptom {
        // Crashes have been judged already, each on its own node.
        _ if guarantee == Guarantee::NoCrash => false,
        Symptom::Rollback => shows_earlier_state(kind),
        Symptom::Damage => true,
        Symptom::WrongContents => {
            is_made_up || matches!(guarantee, Guarantee::Integrity | Guarantee::Convergence)
        }
        Symptom::Amnesia | Symptom::WrongClock => !is_made_up,
        _ => false,
    }
}

/// Returns whether a return to an earlier state can cause this kind of anomaly. It cannot make up a
/// value, show a part of a transaction, or apply a write twice. Locks, tokens and ids have guarantees
/// of their own, which a store may give although it loses other writes.
fn shows_earlier_state(kind: &AnomalyKind) -> bool {
    use AnomalyKind as Kind;
    match kind {
        Kind::Transactional(name) => {
            !["garbage-read", "dirty-update", "G1a", "G1b", "internal"].contains(name)
        }
        Kind::LostAckedWrite
        | Kind::ResurrectedValue
        | Kind::RolledBackRead
        | Kind::StaleRead
        | Kind::StaleReadUnderLease
        | Kind::StaleElement
        | Kind::NotLinearizable
        | Kind::LostUpdate
        | Kind::IncompatibleOrder
        | Kind::MissingEvent
        // The store has forgotten a put, an enqueue or a dequeue.
        | Kind::LeaseCutShort
        | Kind::FalseEmpty
        | Kind::DuplicateDequeue
        | Kind::DuplicateDelivery => true,
        _ => false,
    }
}

/// Returns the symptoms that would waive some anomaly that breaks a guarantee.
pub(super) fn symptoms_of(guarantee: Guarantee, guarantees: &Guarantees) -> Vec<Symptom> {
    let named = AnomalyKind::NAMES.iter().map(|&name| AnomalyKind::from(name));
    let kinds = Vec::from_iter(named.filter(|kind| kind.guarantees().contains(&guarantee)));
    let symptoms = unpromised(guarantees).map(|(symptom, _)| symptom);
    symptoms.filter(|&symptom| kinds.iter().any(|kind| shows_as(symptom, kind))).collect()
}

impl Excuses {
    /// Returns the setting that waives an anomaly of this kind whose witness covers `during`.
    pub fn waiver(&self, kind: &AnomalyKind, during: Interval) -> Option<&'static str> {
        let applies =
            |symptom| shows_as(symptom, kind) && self.cause(symptom, None, during).is_some();
        let mut waivers = unpromised(&self.guarantees);
        waivers.find(|&(symptom, _)| applies(symptom)).map(|(_, setting)| setting)
    }

    /// Returns the damage that explains each of some occurrences of an anomaly, if any does. One run
    /// cannot prove that it is the cause; a validation's reduction trials show whether it is needed.
    pub(crate) fn damage_behind(
        &self,
        kind: &AnomalyKind,
        occurrences: &[Interval],
    ) -> Option<u64> {
        let is_about_contents = shows_as(Symptom::WrongContents, kind);
        let symptom = if is_about_contents { Symptom::WrongContents } else { Symptom::Damage };
        let cause = |&during: &Interval| self.cause(symptom, None, during);
        if !shows_as(symptom, kind) || occurrences.iter().any(|at| cause(at).is_none()) {
            return None;
        }
        Some(cause(occurrences.first()?)?.id)
    }
}
