//! What the replicated log drives: the state machine of one group.
//!
//! A machine lives on the shard that owns its group and never leaves it, so it need be neither `Send` nor
//! `Sync`. It takes bytes and gives bytes; what they mean is its own business. Most programs want
//! [`Machine`](crate::Machine): two functions over the engine's store. [`StateMachine`] is for a machine that keeps its
//! state itself; all of its methods are called but `apply_again`, `tally`, `expect_tally` and `reach_tally`.
//! [`SimpleMachine`] is the short way for a state that fits in one buffer:
//!
//! ```
//! # use ringraft_embed as ringraft;
//! use ringraft::state_machine::{RestoreError, Simple, SimpleMachine, StateMachine};
//!
//! #[derive(Default)]
//! struct Counter(u64);
//!
//! impl SimpleMachine for Counter {
//!     fn apply(&mut self, _command: &[u8], reply: &mut Vec<u8>) {
//!         self.0 += 1;
//!         reply.extend_from_slice(self.0.to_string().as_bytes());
//!     }
//!     fn query(&self, _query: &[u8], reply: &mut Vec<u8>) {
//!         reply.extend_from_slice(self.0.to_string().as_bytes());
//!     }
//!     fn save(&self, out: &mut Vec<u8>) {
//!         out.extend_from_slice(&self.0.to_le_bytes());
//!     }
//!     fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
//!         let bytes = bytes.try_into().map_err(|_| RestoreError::new("a counter has 8 bytes"))?;
//!         self.0 = u64::from_le_bytes(bytes);
//!         Ok(())
//!     }
//! }
//!
//! let machine: Simple<Counter> = Counter::default().into();
//! let mut reply = Vec::new();
//! machine.query(b"", &mut reply);
//! assert_eq!(reply, b"0");
//! ```

pub use node::compat::{
    AnyMachine, Applied, CheckEntry, Decided, Factory, Frozen, IsDeleted, KeyCount, NotYet, PREFETCHED_MAX,
    Progress, RestoreError, SaveSink, Saved, Simple, SimpleMachine, StateMachine,
};
