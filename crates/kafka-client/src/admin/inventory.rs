//! The sizes of partitions, and the names of transactional ids, quotas and SCRAM users.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_client_quotas_response::EntityData;
use kafka_protocol::messages::{
    DescribeClientQuotasRequest, DescribeLogDirsRequest, DescribeUserScramCredentialsRequest, ListTransactionsRequest,
};

use crate::{Api, Client, ClientError, api, check};

const LOG_DIRS: Api = api("DescribeLogDirs", 1, 4);
const TRANSACTIONS: Api = api("ListTransactions", 0, 0);
const QUOTAS: Api = api("DescribeClientQuotas", 0, 1);
const USERS: Api = api("DescribeUserScramCredentials", 0, 0);

impl Client {
    /// The bytes of the replicas on a node's disks, by topic and partition.
    ///
    /// # Errors
    /// For every request here: the node is unreachable, lacks the API, or rejects the request.
    pub async fn sizes_at(&self, node: i32) -> Result<BTreeMap<(String, i32), u64>, ClientError> {
        let request = |_version| DescribeLogDirsRequest::default().with_topics(None);
        let response = self.call_node(node, LOG_DIRS, self.attempt(), request).await?;
        check(|| LOG_DIRS.name.to_owned(), response.error_code, None)?;
        let mut sizes = BTreeMap::new();
        for topic in response.results.iter().flat_map(|directory| &directory.topics) {
            for partition in topic.partitions.iter().filter(|partition| !partition.is_future_key) {
                let bytes = u64::try_from(partition.partition_size).unwrap_or_default();
                sizes.insert((topic.name.to_string(), partition.partition_index), bytes);
            }
        }
        Ok(sizes)
    }

    /// The transactional ids that a node coordinates and the user may describe.
    pub async fn transactional_ids_at(&self, node: i32) -> Result<Vec<String>, ClientError> {
        let request = |_version| ListTransactionsRequest::default();
        let response = self.call_node(node, TRANSACTIONS, self.attempt(), request).await?;
        check(|| TRANSACTIONS.name.to_owned(), response.error_code, None)?;
        Ok(response.transaction_states.iter().map(|state| state.transactional_id.to_string()).collect())
    }

    /// The entities that have a quota, such as `user=alice,client-id=<default>`.
    pub async fn quota_entities(&self) -> Result<Vec<String>, ClientError> {
        let response = self.call_any(QUOTAS, self.attempt(), |_| DescribeClientQuotasRequest::default()).await?;
        check(|| QUOTAS.name.to_owned(), response.error_code, response.error_message.as_ref())?;
        let part = |part: &EntityData| {
            format!("{}={}", part.entity_type.as_str(), part.entity_name.as_deref().unwrap_or("<default>"))
        };
        let entries = response.entries.unwrap_or_default();
        Ok(entries.iter().map(|entry| entry.entity.iter().map(part).collect::<Vec<_>>().join(",")).collect())
    }

    /// The users that have a SCRAM credential.
    pub async fn scram_users(&self) -> Result<Vec<String>, ClientError> {
        let request = |_version| DescribeUserScramCredentialsRequest::default().with_users(None);
        let response = self.call_any(USERS, self.attempt(), request).await?;
        check(|| USERS.name.to_owned(), response.error_code, response.error_message.as_ref())?;
        Ok(response.results.iter().map(|result| result.user.to_string()).collect())
    }
}
