//! The size limit and the ids of messages in both protocols.

use duolog_types::{Offset, TopicPartition};
use md5::{Digest, Md5};

/// Maximum body size, as announced in client settings.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;

/// Derives an id for a record without one: "01", like client ids, plus 32 hex digits.
pub(crate) fn derived_id(partition: TopicPartition, offset: Offset) -> String {
    let md5 = Md5::new()
        .chain_update(partition.topic.0)
        .chain_update(partition.partition.to_be_bytes())
        .chain_update(offset.0.to_be_bytes());
    format!("01{}", hex::encode_upper(md5.finalize()))
}

#[cfg(test)]
mod tests {
    use duolog_types::TopicId;

    use super::*;

    #[test]
    fn derived_id_is_the_md5_of_the_location() {
        let partition = TopicPartition { topic: TopicId([9; 16]), partition: 2 };
        assert_eq!(derived_id(partition, Offset(7)), "014A90612AD3E34A2AAFA2E66A3A5B4043");
    }
}
