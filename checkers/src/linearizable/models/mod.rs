//! The built-in models.

mod counter;
mod elements;
mod kv;
mod lock;
mod multi_register;
mod mutex;
mod queue;
mod register;
mod sequence;
mod set;
mod sharing;

pub use counter::{Counter, CounterOp};
pub use kv::{Kv, KvOp, KvState};
pub use lock::{Lock, LockOp, LockState, Owner};
pub use multi_register::{Access, MultiRegister, MultiRegisterOp, MultiRegisterState};
pub use mutex::{Mutex, MutexOp};
pub use queue::{FifoQueue, QueueOp, QueueState};
pub use register::{Register, RegisterOp};
pub use set::{Set, SetOp, SetState};
