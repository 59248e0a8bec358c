//! A minimal blocking Kafka client built on kafka-protocol's encoders. Topics have one partition.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use duolog_record::{BatchBuilder, RecordBatch};
use duolog_types::TimestampMs;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, FetchRequest, FetchResponse, MetadataRequest, MetadataResponse, ProduceRequest,
    ProduceResponse, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};

use super::LIMIT;

const RECORDS_BYTES_MAX: usize = 16 << 20;
const CREATE_TOPICS_VERSION: i16 = 7;
const METADATA_VERSION: i16 = 12;
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 11;

/// The result of a produce request.
#[derive(Debug, Clone, Copy)]
pub struct ProduceResult {
    pub error_code: i16,
    pub offset: i64,
}

/// The result of a fetch.
#[derive(Debug)]
pub struct Fetched {
    pub error_code: i16,
    pub values: Vec<String>,
}

pub struct Client {
    stream: TcpStream,
    next_correlation_id: i32,
}

impl Client {
    pub fn connect(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&SocketAddr::from(([127, 0, 0, 1], port)), LIMIT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(Self { stream, next_correlation_id: 0 })
    }

    /// A second handle to the connection, for receiving.
    fn second(&self) -> Self {
        let stream = self.stream.try_clone().expect("a second handle");
        Self { stream, next_correlation_id: self.next_correlation_id }
    }

    pub fn send<R: Request>(&mut self, version: i16, request: &R) -> io::Result<()> {
        self.next_correlation_id += 1;
        self.stream.write_all(&duolog_kafka_wire::frame(version, self.next_correlation_id, request))
    }

    pub fn receive<R: Request>(&mut self, version: i16) -> io::Result<R::Response> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut body = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut body)?;
        Ok(duolog_kafka_wire::response(version, body).1)
    }

    /// Sends a request and returns its response.
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        self.send(version, request)?;
        self.receive::<R>(version)
    }

    /// Creates a topic with one partition. Panics if it is rejected.
    pub fn create_topic(&mut self, name: &str, configs: &[(&str, &str)]) {
        let config = |(key, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(1)
            .with_replication_factor(-1)
            .with_configs(configs.iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
        let response = self.call(CREATE_TOPICS_VERSION, &request).expect("a response to CreateTopics");
        let created = &response.topics[0];
        assert_eq!(created.error_code, 0, "topic {name}: {:?}", created.error_message);
    }

    pub fn metadata(&mut self, topic: &str) -> io::Result<MetadataResponse> {
        let requested = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request =
            MetadataRequest::default().with_topics(Some(vec![requested])).with_allow_auto_topic_creation(false);
        self.call(METADATA_VERSION, &request)
    }

    /// The partition leader according to this node; `None` if there is none or the node is shutting down.
    pub fn leader(&mut self, topic: &str) -> Option<u64> {
        let response = self.metadata(topic).ok()?;
        let partition = response.topics.first()?.partitions.first()?;
        u64::try_from(partition.leader_id.0).ok()
    }

    /// Whether the first partition is led by its first replica, so that the leader balancer leaves it alone.
    pub fn has_preferred_leader(&mut self, topic: &str) -> bool {
        let response = self.metadata(topic).expect("a response to Metadata");
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.next().is_some_and(|partition| partition.replica_nodes.first() == Some(&partition.leader_id))
    }

    /// One record, acks = all.
    pub fn produce(&mut self, topic: &str, value: &str) -> io::Result<ProduceResult> {
        let response = self.call(PRODUCE_VERSION, &produce_request(topic, value))?;
        Ok(produced(&response))
    }

    /// One record with these `acks` and this timeout.
    pub fn produce_with(&mut self, topic: &str, acks: i16, timeout_ms: i32) -> io::Result<ProduceResult> {
        let request = produce_request(topic, "value").with_acks(acks).with_timeout_ms(timeout_ms);
        Ok(produced(&self.call(PRODUCE_VERSION, &request)?))
    }

    /// Produces arbitrary bytes as a partition's records, acks = all.
    pub fn produce_records(&mut self, topic: &str, partition: i32, records: Bytes) -> io::Result<ProduceResult> {
        let response = self.call(PRODUCE_VERSION, &produce_request_of(topic, partition, records))?;
        Ok(produced(&response))
    }

    /// Produces one record for each value of a range, without waiting for responses. Responses arrive in order.
    pub fn produce_pipelined(&mut self, topic: &str, values: Range<usize>) -> Vec<ProduceResult> {
        let mut receiver = self.second();
        let (first, count) = (values.start, values.len());
        std::thread::scope(|scope| {
            let received = scope.spawn(move || -> Vec<ProduceResult> {
                let reply = |_| {
                    let response = receiver.receive::<ProduceRequest>(PRODUCE_VERSION).expect("a response to Produce");
                    produced(&response)
                };
                (0..count).map(reply).collect()
            });
            for i in 0..count {
                self.send(PRODUCE_VERSION, &produce_request(topic, &(first + i).to_string()))
                    .expect("the connection stays");
            }
            received.join().expect("the responses are received")
        })
    }

    /// Fetches records from `offset`, waiting up to `wait` for any.
    pub fn fetch(&mut self, topic: &str, offset: i64, wait: Duration) -> io::Result<Fetched> {
        let request = fetch_request(topic, offset, wait, 1 << 20);
        let response = self.call(FETCH_VERSION, &request)?;
        fetched(&response, offset)
    }

    /// Sends a maximum-size fetch from the start of a topic.
    pub fn send_fetch_all(&mut self, topic: &str) -> io::Result<()> {
        self.send(FETCH_VERSION, &fetch_request(topic, 0, Duration::ZERO, i32::MAX))
    }

    /// Receives the response to the oldest such fetch.
    pub fn receive_fetch_all(&mut self) -> io::Result<Fetched> {
        let response = self.receive::<FetchRequest>(FETCH_VERSION)?;
        fetched(&response, 0)
    }

    /// Pipelines single-record requests with this value until told to stop. Counts the responses.
    pub fn flood(mut self, topic: &str, value: &str, stop: &AtomicBool, response_count: &AtomicUsize) {
        let mut receiver = self.second();
        std::thread::scope(|scope| {
            let (sent, unanswered) = std::sync::mpsc::channel::<()>();
            scope.spawn(move || {
                for () in unanswered {
                    receiver.receive::<ProduceRequest>(PRODUCE_VERSION).expect("a response to Produce");
                    response_count.fetch_add(1, Ordering::Relaxed);
                }
            });
            let request = produce_request(topic, value);
            while !stop.load(Ordering::Relaxed) {
                self.send(PRODUCE_VERSION, &request).expect("the connection stays");
                sent.send(()).expect("the responses are received");
            }
        });
    }

    /// Every visible record from the start of a topic, or an error code.
    pub fn try_fetch_all(&mut self, topic: &str) -> Result<Vec<String>, i16> {
        let mut values = Vec::new();
        loop {
            let fetched = self.fetch(topic, values.len() as i64, Duration::ZERO).expect("a response to Fetch");
            if fetched.error_code != 0 {
                return Err(fetched.error_code);
            }
            if fetched.values.is_empty() {
                return Ok(values);
            }
            values.extend(fetched.values);
        }
    }

    /// Like [`Client::try_fetch_all`], for a single-node cluster.
    pub fn fetch_all(&mut self, topic: &str) -> Vec<String> {
        self.try_fetch_all(topic).unwrap_or_else(|code| panic!("{topic}: error code {code}"))
    }
}

fn fetch_request(topic: &str, offset: i64, wait: Duration, bytes_max: i32) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(bytes_max);
    let topic = FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(wait.as_millis() as i32)
        .with_min_bytes(1)
        .with_max_bytes(bytes_max)
        .with_session_epoch(-1)
        .with_topics(vec![topic])
}

fn fetched(response: &FetchResponse, offset: i64) -> io::Result<Fetched> {
    let partition = &response.responses[0].partitions[0];
    let batches = batches(partition.records.clone().unwrap_or_default())?;
    let mut values = Vec::new();
    for batch in &batches {
        batch.check_crc().map_err(io::Error::other)?;
        for record in batch.records(RECORDS_BYTES_MAX).map_err(io::Error::other)? {
            let record = record.map_err(io::Error::other)?;
            if record.offset.0 >= offset {
                values.push(String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned());
            }
        }
    }
    Ok(Fetched { error_code: partition.error_code, values })
}

/// The complete stored batches of a fetch.
fn batches(mut records: Bytes) -> io::Result<Vec<RecordBatch>> {
    let mut batches = Vec::new();
    while let Some(length) = records.get(8..12) {
        let size = 12 + u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
        if size > records.len() {
            break;
        }
        batches.push(RecordBatch::parse(records.split_to(size)).map_err(io::Error::other)?);
    }
    Ok(batches)
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// A batch of one record.
pub fn batch(value: &str) -> Bytes {
    let mut batch = BatchBuilder::new();
    let since = std::time::UNIX_EPOCH.elapsed().expect("a clock after 1970");
    batch.push(TimestampMs(since.as_millis() as i64), None, Some(value.as_bytes())).expect("a small record");
    batch.build().expect("a small batch").into_bytes()
}

fn produce_request(topic: &str, value: &str) -> ProduceRequest {
    produce_request_of(topic, 0, batch(value))
}

fn produce_request_of(topic: &str, partition: i32, records: Bytes) -> ProduceRequest {
    let partition = PartitionProduceData::default().with_index(partition).with_records(Some(records));
    let topic = TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(vec![partition]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic])
}

fn produced(response: &ProduceResponse) -> ProduceResult {
    let partition = &response.responses[0].partition_responses[0];
    ProduceResult { error_code: partition.error_code, offset: partition.base_offset }
}
