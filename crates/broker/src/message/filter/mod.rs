//! Tag and SQL92 message filters.

mod sql;

use std::collections::HashSet;

use duolog_record::{Record, TAG_HEADER, TagFilter};
use duolog_types::{MessageType, TopicConfig};

use self::sql::Condition;
use crate::error::{BrokerError, ItemResult};
use crate::message::properties;

/// Maximum tags per filter.
const TAGS_MAX: usize = 100_000;
/// Maximum length of a condition, which every request parses.
const CONDITION_BYTES_MAX: usize = 2 << 20;

/// A consumer's message filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Filter {
    /// All.
    All,
    /// Those with one of these tags.
    Tags(Vec<String>),
    /// Those whose properties match an SQL92 expression, which the broker parses.
    Sql(String),
}

impl Filter {
    /// Validates a filter.
    ///
    /// # Errors
    /// `InvalidRequest`.
    pub fn check(&self) -> ItemResult<()> {
        CompiledFilter::new(self).map(drop)
    }
}

/// A validated filter.
pub(crate) enum CompiledFilter {
    All,
    /// The tags, and their distinct Bloom filters: there are at most 2,080 of those.
    Tags(HashSet<String>, Vec<TagFilter>),
    Sql(Condition),
}

impl CompiledFilter {
    pub(crate) fn new(filter: &Filter) -> ItemResult<Self> {
        let rejected = |message| Err(BrokerError::InvalidRequest(message));
        match filter {
            Filter::All => Ok(Self::All),
            Filter::Tags(tags) if tags.len() > TAGS_MAX => {
                rejected(format!("a filter of {} tags: expected at most {TAGS_MAX}", tags.len()))
            }
            Filter::Tags(tags) => {
                let mut blooms: Vec<TagFilter> = tags.iter().map(|tag| TagFilter::of_tag(tag.as_bytes())).collect();
                blooms.sort_unstable_by_key(|bloom| bloom.0);
                blooms.dedup();
                Ok(Self::Tags(tags.iter().cloned().collect(), blooms))
            }
            Filter::Sql(text) if text.len() > CONDITION_BYTES_MAX => {
                rejected(format!("a filter expression of {} bytes: expected at most {CONDITION_BYTES_MAX}", text.len()))
            }
            Filter::Sql(text) => match Condition::parse(text) {
                Ok(condition) => Ok(Self::Sql(condition)),
                Err(error) => rejected(format!("filter expression \"{text:.200}\": {error}")),
            },
        }
    }

    /// Whether a batch with these tags may contain a match.
    pub(crate) fn may_match(&self, tags: TagFilter) -> bool {
        match self {
            Self::All | Self::Sql(_) => true,
            Self::Tags(_, blooms) => blooms.iter().any(|bloom| tags.may_hold(*bloom)),
        }
    }

    /// Whether a record of a topic with this config matches.
    pub(crate) fn matches(&self, topic: &TopicConfig, record: &Record) -> bool {
        match self {
            Self::All => true,
            Self::Tags(tags, _) => properties::text(record, TAG_HEADER).is_some_and(|tag| tags.contains(tag)),
            Self::Sql(condition) => {
                let is_fifo = topic.message_type() == MessageType::Fifo;
                condition.is_true(&|name| properties::for_filter(record, is_fifo, name))
            }
        }
    }

    /// What testing one record costs, counted like bytes that are read. A scan with a long condition yields to other tasks sooner.
    pub(crate) fn cost_bytes(&self) -> usize {
        match self {
            Self::All | Self::Tags(..) => 0,
            Self::Sql(condition) => condition.steps(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_size_is_bounded() {
        let tags = |count| Filter::Tags((0..count).map(|number| number.to_string()).collect());
        let condition = |bytes: usize| Filter::Sql("a".repeat(bytes));
        for (largest, too_large) in
            [(tags(TAGS_MAX), tags(TAGS_MAX + 1)), (condition(CONDITION_BYTES_MAX), condition(CONDITION_BYTES_MAX + 1))]
        {
            assert!(CompiledFilter::new(&largest).is_ok());
            assert!(matches!(CompiledFilter::new(&too_large), Err(BrokerError::InvalidRequest(_))));
        }
    }
}
