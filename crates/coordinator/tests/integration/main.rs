//! The pure state machines of a leader.

mod groups;
mod groups_random;
mod offset_expiry;
mod pop;
mod sequencer;
mod world;
