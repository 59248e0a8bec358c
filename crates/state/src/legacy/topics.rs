//! The catalog's topics and their tombstones.

use duolog_types::{BrokerGroupId, FeatureLevel};
use serde::{Deserialize, Serialize};

use super::converted;
use crate::StateError;
use crate::codec::{Input, Versioned, write_plain};
use crate::rows::{CatalogTopic, DeletedTopic};

/// At level 2, the level of the topic's creation follows the row. A topic of level 1 has SipHash as its default for message groups.
/// From level 5 on, its config says so.
impl Versioned for CatalogTopic {
    const NAME: &'static str = "CatalogTopic";

    fn write(&self, level: FeatureLevel, bytes: &mut Vec<u8>) {
        if !level.is_legacy() {
            return write_plain(self, bytes);
        }
        write_plain(&Self { config: self.config.clone().with_siphash_default(false), ..self.clone() }, bytes);
        if level == FeatureLevel::TWO {
            write_plain(&if self.config.has_siphash_default() { FeatureLevel::ONE } else { level }, bytes);
        }
    }

    fn read(level: FeatureLevel, body: &[u8]) -> Result<Self, StateError> {
        let input = Input::new(Self::NAME, body);
        let (topic, created_level): (Self, _) = match level {
            FeatureLevel::ONE => (input.take_last()?, level),
            FeatureLevel::TWO => input.take_last()?,
            _ => return input.take_last(),
        };
        Ok(Self { config: topic.config.with_siphash_default(created_level == FeatureLevel::ONE), ..topic })
    }
}

#[derive(Serialize, Deserialize)]
struct OldDeletedTopic {
    version: u64,
    partitions: Vec<BrokerGroupId>,
}

impl From<DeletedTopic> for OldDeletedTopic {
    fn from(DeletedTopic { version, partitions, .. }: DeletedTopic) -> Self {
        Self { version, partitions }
    }
}

impl From<OldDeletedTopic> for DeletedTopic {
    /// Only loss reports show the name, and these levels have none.
    fn from(OldDeletedTopic { version, partitions }: OldDeletedTopic) -> Self {
        Self { name: String::new(), version, partitions }
    }
}

converted!(DeletedTopic => OldDeletedTopic);
