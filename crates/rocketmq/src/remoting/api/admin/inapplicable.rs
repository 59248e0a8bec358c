//! The requests of `mqadmin` for parts of RocketMQ that Duolog does not have. `docs/reference/mqadmin.md` names their commands.

/// Why a request code has no meaning here, and what to use instead.
pub(in crate::remoting) fn reason(code: i32) -> Option<&'static str> {
    Some(match code {
        // updateBrokerConfig, updateNamesrvConfig, updateControllerConfig
        25 | 318 | 1009 => {
            "a node reads its configs from node.toml at its start; change retention and durability with `duolog topic defaults`"
        }
        // The ACL commands of version 4.
        50..=54 => {
            "there is no plain_acl.yml; use createUser and createAcl of mqadmin 5, or `duolog user` and `duolog acl`"
        }
        // updateOrderConf
        101 | 219 => {
            "the name server stores no key-value configs; a route keeps its queues while a node is down, see topicRoute"
        }
        // wipeWritePerm, addWritePerm
        205 | 327 => {
            "a broker does not stop with a node; use `duolog cluster drain` before maintenance, or updateTopicPerm to stop writes"
        }
        // cleanExpiredCQ, cleanUnusedTopic, deleteExpiredCommitLog
        306 | 316 | 329 => {
            "expired messages and deleted topics are removed continuously; `duolog cluster clean` frees their disk space now"
        }
        // checkRocksdbCqWriteProgress
        354 => "there is only one consume queue store; `duolog verify` compares the replicas",
        // rocksDBConfigToJson
        355 => "topics and groups are not in config files; use exportMetadata, or `duolog backup create`",
        // The admin API's queryCorrectionOffset
        308 => "there are no filter groups to correct; consumerProgress shows a group's offsets",
        // The admin API's lists of unit topics
        311..=313 => "topics have no unit flags; use topicList",
        // The admin API's updateAndGetGroupReadForbidden
        353 => "a group has no switch per topic; use `duolog group pause`, or an ACL that denies READ",
        // addBroker, removeBroker, cleanBrokerMetadata
        902 | 903 | 1011 => {
            "brokers are fixed, and only their nodes change; use `duolog cluster add-node` or `duolog cluster remove-node`"
        }
        // resetMasterFlushOffset, getBrokerEpoch
        908 | 1007 => "Raft aligns the logs of the replicas; see haStatus, getSyncStateSet or `duolog cluster status`",
        // electMaster
        1002 => "leaders are elected and balanced automatically; `duolog cluster drain` moves them away from a node",
        // The cold data commands, setCommitLogReadAheadMode
        2001..=2004 => "cold reads are bounded per node, and have no settings; limit a consumer with `duolog quota`",
        // switchTimerEngine
        5001 => "there is only one timer engine; the console lists the delayed messages",
        // exportPopRecord
        200_056 => "there is only one store of pop deliveries; consumerProgress shows a group's offsets",
        _ => return None,
    })
}
