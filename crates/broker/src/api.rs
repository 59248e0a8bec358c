//! The requests and responses of the broker's services. Each is defined beside its operation, and only listed here.
//!
//! This module names no wire types. A front end translates a request into these types, calls a service, and maps
//! [`crate::BrokerError`] to its own codes in one exhaustive `match`. The simulation calls the same services.

pub use crate::config::BrokerConfigValue;
pub use crate::controller::access::users::VerifierChanges;
pub use crate::controller::configs::{ConfigChange, ConfigEdit};
pub use crate::controller::elections::{Elected, Election};
pub use crate::controller::partitions::NewPartitions;
pub use crate::controller::reassignments::{MoveView, Reassigned, Reassignment};
pub use crate::controller::topics::{CreatedTopic, NewMirror, NewTopic};
pub use crate::error::ItemResult;
pub use crate::error::UserError;
pub use crate::group::JoinError;
pub use crate::group::offset_commit::{OffsetCommits, PartitionOffset};
pub use crate::group::offset_copy::{OffsetCopy, StoredGroup};
pub use crate::group::offset_fetch::GroupOffset;
pub use crate::group::resets::{PullPosition, Redirect, RunningConsumers};
pub use crate::message::delay_levels::{DelayLevels, InvalidDelayLevels};
pub use crate::message::{handles, properties};
pub use crate::metadata::authorizer::Signer;
pub use crate::metadata::describe::{ClusterView, NodeView, PartitionView, QuorumReplica, QuorumView, TopicView};
pub use crate::metadata::image::TopicRef;
pub use crate::partition::describe::{LogDirView, PartitionSize, ProducerView};
pub use crate::partition::produce::{Acks, ProducePartition, Produced};
pub use crate::partition::read::fetch::{EpochEnd, Fetch, FetchPartition, FetchResults, Fetched};
pub use crate::partition::read::fetch_set::FetchSet;
pub use crate::partition::read::list_offsets::{FoundOffset, OffsetQuery};
pub use crate::partition::read::reader::EpochCheck;
pub use crate::partition::read::unread::{UnreadBatches, VerifiedPiece};
pub use crate::replica::AckLease;
pub use crate::replica::unconfirmed::Unconfirmed;
pub use crate::transaction::TransactionalProducer;
pub use crate::transaction::admin::TransactionView;
pub use duolog_leader::groups::{
    ConsumerGroupDescription, ConsumerHeartbeatReply, ConsumerHeartbeatRequest, ConsumerPhase, CoordinatorConfig,
    GroupDescription, GroupError, GroupListing, GroupStatus, HeartbeatRequest, JoinReply, JoinRequest, JoinedMember,
    LEAVE_EPOCH, LeaveRequest, LeavingMember, MemberDescription, Phase, ShareHeartbeatRequest, SyncReply, SyncRequest,
};
pub use duolog_leader::pattern::Pattern;
pub use duolog_record::consumer_group::{Assignor, ConsumerMember, Partitions};
pub use duolog_record::group::{CommittedOffset, GroupId, InstanceId, MemberId, MemberProtocol};
pub use duolog_record::{NameFilter, NameSearch};
pub use duolog_state::rows::{AbortedTransaction, TransactionPhase};
pub use duolog_types::ProducerIdentity;

pub mod bucket {
    //! Backups, their jobs, and the status of the bucket.

    pub use crate::bucket::BackupError;
    pub use crate::operations::backup::adoption::Adoption;
    pub use crate::operations::backup::service::{Collection, Job, JobOutput, JobRequest, RestoreTopic};
    pub use crate::operations::backup::status::BucketStatus;
}

pub mod lite {
    //! The types of lite topics and light message queues. Both are *light queues*: indexes of messages that partitions store.

    pub use crate::delivery::lite::pull::{LightMessage, LightPull, LightPulled, LightQueueView};
    pub use crate::delivery::lite::sync::{LiteAction, LiteStart, LiteSync, LiteSynced};
    pub use duolog_record::light::{
        LIGHT_QUEUE_PREFIX, LIGHT_QUEUES_HEADER, LITE_TOPIC_BYTES_MAX, LITE_TOPIC_HEADER, LightQueue,
        is_light_queue_name, is_lite_topic_name,
    };
}

pub mod loss {
    //! Loss reports, and the records that nodes have saved.

    pub use crate::operations::loss::LossReports;
    pub use crate::operations::loss::records::{LossCursor, LostKind, LostPage, LostRecord};
    pub use crate::operations::loss::replay::ReplayCounts;
    pub use crate::operations::loss::report::{LossReport, PartitionLoss, TopicLoss};
    pub use crate::operations::loss::witness::{DiscardedBatch, DiscardedPage};
    pub use duolog_state::rows::{Discarded, GapCause};
}

pub mod messages {
    //! The types of single messages, for the RocketMQ front ends.
    //!
    //! A message is a batch of exactly one record. The front end maps properties, keys and tags to the record's key and
    //! headers. The broker reads only what a [`Filter`] and FIFO delivery need.
    //!
    //! Delivery state is replicated: which messages are invisible, for which consumer, until when, and their attempts. A
    //! request for a partition with another leader returns [`crate::BrokerError::NotLeader`]; the front end forwards it.

    pub use crate::deferred::end_transaction::Resolution;
    pub use crate::deferred::transaction_check::TransactionCheck;
    pub use crate::delivery::DeliveredMessage;
    pub use crate::delivery::pop::handover::Puller;
    pub use crate::delivery::pop::receive::Receive;
    pub use crate::message::fields::{MessageFields, ReservedHeaders};
    pub use crate::message::filter::Filter;
    pub use crate::message::{
        BORN_TIME_HEADER, DELIVER_AT_HEADER, DeferredHandle, FIFO_HEADER, ReceiptHandle, STORE_TIME_HEADER,
        dead_letter_topic,
    };
    pub use crate::metadata::consumers::Consumer;
    pub use crate::metadata::image::TopicHead;
    pub use crate::partition::read::pull::{Pull, Pulled};
    pub use crate::send::{Delivery, SendMessage, Sent};
    pub use duolog_leader::pop::ConnectionId;
    pub use duolog_record::{KEYS_HEADER, MESSAGE_ID_HEADER, TAG_HEADER};
    pub use duolog_types::DeliveryId;
}

pub mod progress {
    //! The progress of consumer groups of every kind.

    pub use crate::group::stored_progress::{Commit, CommitSource, StoredProgress, TopicUse};
    pub use crate::operations::reports::progress::backlog::{Backlog, Detail, MessageStatus, PartitionProgress};
    pub use crate::operations::reports::progress::query::{GroupProgress, KnownGroup};
}

pub mod queues {
    //! The types of queues and retries, for RocketMQ's classic clients.
    //!
    //! These clients see each data broker group as one broker. A topic's *queues* on that broker are its partitions in that
    //! group, numbered from 0 in the order of the partitions. Both halves of a split stay one broker, so a queue is stable.

    pub use crate::delivery::pop::retries::{Resend, SendBack};
    pub use crate::message::retry_topic;
    pub use crate::metadata::queues::{Numbering, Queue};
}

pub mod search {
    //! The search for messages by id, key or value.

    pub use crate::deferred::HalfSearch;
    pub use crate::partition::read::search::{Criterion, Search, Searched};
}

pub mod share {
    //! Share consumption (KIP-932): fetches, acknowledgements, and the progress of a share group.

    pub use crate::delivery::share::acknowledgements::AcknowledgementBatch;
    pub use crate::delivery::share::dead_letters::{
        DEAD_LETTER_HEADER_PREFIX, DEAD_LETTER_OFFSET_HEADER, DEAD_LETTER_PARTITION_HEADER, DEAD_LETTER_TOPIC_HEADER,
    };
    pub use crate::delivery::share::progress::ShareProgress;
    pub use crate::delivery::share::sessions::{CLOSE_SESSION_EPOCH, OPEN_SESSION_EPOCH, ShareCounts};
    pub use crate::delivery::share::{
        ShareError, ShareFetch, SharePartition, SharePartitionResponse, ShareRecords, ShareRequest, ShareResponse,
    };
    pub use duolog_leader::pop::{AcknowledgeType, AcquireMode, AcquiredRange, DeadLetterCause};
}
