//! Recording the fault that the executor injects into the system's first start.

use deposed_core::{EventSender, FaultError};
use deposed_history::Op;
use deposed_nemeses::{Executor, FirstStart};
use tokio::sync::mpsc;

use crate::interpreter::{Recorder, Stamp};

/// Lets `executor` start the system. The interpreter is not running yet, so its events are written here.
pub(super) async fn start_recorded(
    executor: &mut Executor,
    recorder: &mut Recorder,
) -> Result<FirstStart, FaultError> {
    let (sender, mut events) = mpsc::unbounded_channel();
    let mut starting = std::pin::pin!(
        executor.start_system(EventSender::new(move |event| drop(sender.send(event))))
    );
    loop {
        let event = tokio::select! {
            outcome = &mut starting => return outcome,
            Some(event) = events.recv() => event,
        };
        let Stamp { time, wall } = recorder.clock().stamp();
        let op = event.op.clone();
        recorder.append(&mut Op { time, wall: Some(wall), ..op });
        event.answer(recorder.flush());
    }
}
