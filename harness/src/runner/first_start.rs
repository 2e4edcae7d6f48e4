//! Recording the fault that a lane injects into the system's first start.

use deposed_core::{EventSender, FaultError, FirstStart, Lane, NotRecorded};
use deposed_history::{Op, Process};
use tokio::sync::mpsc;

use crate::interpreter::{Recorder, Stamp};

/// Lets `lane` start the system. The interpreter is not running yet, so its events are written here.
pub(super) async fn start_recorded(
    lane: &mut dyn Lane,
    recorder: &mut Recorder,
) -> Result<FirstStart, FaultError> {
    let (sender, mut events) = mpsc::unbounded_channel();
    let mut starting = lane.start_system(EventSender::new(move |event| drop(sender.send(event))));
    loop {
        let event = tokio::select! {
            outcome = &mut starting => return outcome,
            Some(event) = events.recv() => event,
        };
        let Stamp { time, wall } = recorder.clock().stamp();
        let op = Op::new(event.kind, Process::Nemesis, &event.f, event.value.clone());
        recorder.append(&mut Op { time, wall: Some(wall), ..op });
        event.answer(recorder.flush().map_err(|error| NotRecorded { reason: error.to_string() }));
    }
}
