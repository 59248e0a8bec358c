//! The encodings of feature levels 1 and 2, where they differ from those of level 5.
//!
//! No data is migrated. A row keeps its encoding until a command changes it, and a log keeps its entries. One replica may have applied an
//! entry with an earlier build, so the others must write the same bytes. Rows are therefore read and written, and commands only read.
//!
//! The golden files fix these encodings. `apply/legacy.rs` has the rules of apply that differ.

mod bucket;
mod commands;
mod deferred;
mod groups;
mod links;
mod topics;
mod transactions;

pub(crate) use deferred::GivenUpRow;
pub(crate) use transactions::{PAUSE_KEY, PauseCommand, PauseRow, PauseState};

/// Implements `Versioned` for types that have another type at levels 1 and 2, with `From` in both directions.
macro_rules! converted {
    ($($type:ty => $old:ty),+ $(,)?) => {
        $(impl $crate::codec::Versioned for $type {
            const NAME: &'static str = stringify!($type);

            fn write(&self, level: duolog_types::FeatureLevel, bytes: &mut Vec<u8>) {
                match level.is_legacy() {
                    true => $crate::codec::write_plain(&<$old>::from(self.clone()), bytes),
                    false => $crate::codec::write_plain(self, bytes),
                }
            }

            fn read(level: duolog_types::FeatureLevel, body: &[u8]) -> Result<Self, $crate::StateError> {
                let input = $crate::codec::Input::new(Self::NAME, body);
                match level.is_legacy() {
                    true => input.take_last::<$old>().map(Self::from),
                    false => input.take_last(),
                }
            }
        })+
    };
}
use converted;
