//! The context of a campaign on a terminal.

use std::path::Path;
use std::sync::{Mutex, OnceLock, PoisonError};

use super::output::Steps;
use super::{signals, sudo};
use crate::campaign::{CampaignEvent, Campaigns, Places};
use crate::interrupt::Interrupt;
use crate::{Registry, exit};

/// Returns a context that prints its progress, continues under sudo for labs, and stops its workers at a signal.
pub(super) fn on_terminal(registry: &Registry, results: &Path, places: &Places) -> Campaigns {
    let interrupt = Interrupt::new();
    let signalled = interrupt.clone();
    let steps = Mutex::new(Steps::default());
    let runtime = OnceLock::new();
    let show = move |event: CampaignEvent<'_>| {
        let mut steps = steps.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            CampaignEvent::Note(line) => steps.note(line),
            CampaignEvent::Step(step) => steps.begin(step),
            CampaignEvent::Progress { done, status, is_notable } => {
                steps.progress(done, status, is_notable)
            }
            CampaignEvent::Ended => steps.end(),
            CampaignEvent::Started => {
                steps.end();
                // Until now a signal may end the process at once. Without handlers, children stop when it dies.
                runtime
                    .get_or_init(|| signals::runtime(&signalled, "continue with --resume".into()));
            }
        }
    };
    Campaigns {
        results: results.into(),
        places: places.clone(),
        interrupt,
        listener: Box::new(show),
        registry: registry.clone(),
        become_root: sudo::ensure_root,
    }
}

/// Returns the exit code for the signal that has stopped a campaign, if one has.
pub(super) fn exit_by_signal(campaigns: &Campaigns) -> Option<u8> {
    match campaigns.interrupt.by()? {
        "SIGINT" => Some(exit::INTERRUPTED),
        "SIGTERM" | "SIGHUP" => Some(exit::TERMINATED),
        _ => None,
    }
}
