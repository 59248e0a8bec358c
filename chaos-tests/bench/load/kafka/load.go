// The Kafka load of `cargo xtask bench`: load [FLAGS] LOAD. It is built with chaos-tests/go.mod.
//
// It creates a topic, starts the load, and prints "measuring leader=NODE" after a second; NODE leads partition 0. After -seconds it
// prints "RESULT NAME=VALUE …". When standard input is closed, it deletes the topic and exits. The loads are:
//
//	calls   -producers producers; each sends one record to its partition and waits for the acknowledgement
//	stream  one batching producer
//	mixed   calls, beside a group with one consumer per partition that commits its offset after every poll
//	spread  -producers producers; each sends -batch records to the next of all partitions and waits for the acknowledgement
//	idle    no requests, on -connections open connections
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	leadIn = time.Second
	// The defaults of franz-go would hide a fail-over of less than a few seconds.
	backoff = 50 * time.Millisecond
	// A load that takes this much longer than planned has stalled.
	overtime = 2 * time.Minute
)

var (
	bootstrap       = flag.String("bootstrap", "127.0.0.1:9092", "the addresses of all nodes, separated by commas")
	seconds         = flag.Int("seconds", 4, "the duration of the measurement")
	partitionCount  = flag.Int("partitions", 8, "the partitions of the topic")
	valueBytes      = flag.Int("bytes", 1024, "the size of a record's value")
	producerCount   = flag.Int("producers", 1, "the producers of calls, mixed and spread")
	batchRecords    = flag.Int("batch", 1, "the records in a batch of spread")
	connectionCount = flag.Int("connections", 0, "the connections of idle")
)

var (
	ctx   = context.Background()
	topic = fmt.Sprint("bench-", time.Now().UnixNano())
	nodes []string
	value []byte
	admin *kgo.Client
	// The topic after its creation, with its partitions in order.
	layout kmsg.MetadataResponseTopic
	// The garbage collector closes a connection that nothing refers to.
	connections []net.Conn

	// The clients that have not completed their first request, and the producers that have not completed their last.
	starting, running sync.WaitGroup
	isOver            atomic.Bool
	records, commits  atomic.Int64
	latencies         struct {
		sync.Mutex
		ms []float64
	}
)

func main() {
	loads := map[string]func(){"calls": calls, "stream": stream, "mixed": mixed, "spread": spread, "idle": idle}
	flag.Parse()
	start := loads[flag.Arg(0)]
	if start == nil {
		log.Fatal("usage: load [FLAGS] calls|stream|mixed|spread|idle")
	}
	duration := time.Duration(*seconds) * time.Second
	watchdog := time.AfterFunc(duration+overtime, func() { log.Fatal("the load has stalled, or the cluster has not settled") })
	nodes, value = strings.Split(*bootstrap, ","), make([]byte, *valueBytes)
	rand.Read(value)
	admin = newClient()
	createTopic()
	start()
	starting.Wait()
	time.Sleep(leadIn)
	measure(duration)
	watchdog.Stop()
	io.Copy(io.Discard, os.Stdin)
	deleteTopic()
}

// The measurement ends when the requests in flight are acknowledged.
func measure(duration time.Duration) {
	latencies.Lock()
	latencies.ms = nil
	latencies.Unlock()
	records.Store(0)
	commits.Store(0)
	begin := time.Now()
	fmt.Printf("measuring leader=%d\n", layout.Partitions[0].Leader)
	time.Sleep(duration)
	isOver.Store(true)
	running.Wait()
	elapsed := time.Since(begin).Seconds()
	result := fmt.Sprintf("RESULT in_sync_replicas=%d", inSyncReplicas(describeTopic()))
	if count := records.Load(); count > 0 {
		result += fmt.Sprintf(" records=%d records_per_s=%f", count, float64(count)/elapsed)
	}
	if count := commits.Load(); count > 0 {
		result += fmt.Sprintf(" offset_commits_per_s=%f", float64(count)/elapsed)
	}
	if ms := latencies.ms; len(ms) > 0 {
		slices.Sort(ms)
		result += fmt.Sprintf(" p50_ms=%f p99_ms=%f max_ms=%f", ms[len(ms)/2], ms[len(ms)*99/100], ms[len(ms)-1])
	}
	fmt.Println(result)
}

func calls() {
	for index := range *producerCount {
		producer := newClient(kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		repeat(1, func() {
			record := &kgo.Record{Value: value, Partition: int32(index % *partitionCount)}
			check(producer.ProduceSync(ctx, record).FirstErr())
		})
	}
}

// repeat calls send in the background until the measurement is over. Each call has count records acknowledged.
func repeat(count int, send func()) {
	starting.Add(1)
	running.Go(func() {
		send()
		starting.Done()
		for !isOver.Load() {
			begin := time.Now()
			send()
			records.Add(int64(count))
			latencies.Lock()
			latencies.ms = append(latencies.ms, time.Since(begin).Seconds()*1000)
			latencies.Unlock()
		}
	})
}

func stream() {
	producer := newClient(kgo.ProducerLinger(5*time.Millisecond), kgo.ProducerBatchMaxBytes(256<<10),
		kgo.MaxBufferedRecords((16<<20) / *valueBytes))
	check(producer.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr())
	acknowledged := func(_ *kgo.Record, err error) {
		check(err)
		records.Add(1)
	}
	running.Go(func() {
		for !isOver.Load() {
			producer.Produce(ctx, &kgo.Record{Value: value}, acknowledged)
		}
		check(producer.Flush(ctx))
	})
}

// When every consumer has committed, the group has its final assignment.
func mixed() {
	for range *partitionCount {
		consumer := newClient(kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
			kgo.HeartbeatInterval(500*time.Millisecond))
		starting.Add(1)
		joined := sync.OnceFunc(starting.Done)
		go func() {
			for !isOver.Load() {
				// A commit fails during a rebalance.
				if consumer.PollFetches(ctx).NumRecords() > 0 && consumer.CommitUncommittedOffsets(ctx) == nil {
					commits.Add(1)
					joined()
				}
			}
		}()
	}
	calls()
}

// spread builds its own requests, because the cost of a request in franz-go's producer grows with the number of partitions.
func spread() {
	for index := range *producerCount {
		client := newClient()
		identity, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, client)
		check(err)
		check(kerr.ErrorForCode(identity.ErrorCode))
		batch, sequences := newBatch(identity), make([]int32, *partitionCount)
		partition := index * *partitionCount / *producerCount
		var encoded []byte
		repeat(*batchRecords, func() {
			partition = (partition + 1) % *partitionCount
			batch.FirstSequence = sequences[partition]
			sequences[partition] += batch.NumRecords
			encoded = seal(batch.AppendTo(encoded[:0]))
			request := kmsg.NewPtrProduceRequest()
			request.Topics = []kmsg.ProduceRequestTopic{{Topic: topic, TopicID: layout.TopicID,
				Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: int32(partition), Records: encoded}}}}
			response, err := request.RequestWith(ctx, client.Broker(int(layout.Partitions[partition].Leader)))
			check(err)
			check(kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode))
		})
	}
}

func newBatch(identity *kmsg.InitProducerIDResponse) kmsg.RecordBatch {
	nowMs := time.Now().UnixMilli()
	batch := kmsg.RecordBatch{Magic: 2, FirstTimestamp: nowMs, MaxTimestamp: nowMs, ProducerID: identity.ProducerID,
		ProducerEpoch: identity.ProducerEpoch, NumRecords: int32(*batchRecords), LastOffsetDelta: int32(*batchRecords - 1)}
	for index := range batch.NumRecords {
		record := kmsg.Record{OffsetDelta: index, Value: value}
		// The length excludes itself, and a length of 0 takes one byte.
		record.Length = int32(len(record.AppendTo(nil)) - 1)
		batch.Records = record.AppendTo(batch.Records)
	}
	return batch
}

// seal sets the length and the checksum of an encoded batch. Each covers the bytes after itself.
func seal(batch []byte) []byte {
	const lengthAt, checksumAt = 8, 17
	binary.BigEndian.PutUint32(batch[lengthAt:], uint32(len(batch[lengthAt+4:])))
	binary.BigEndian.PutUint32(batch[checksumAt:], crc32.Checksum(batch[checksumAt+4:], crc32.MakeTable(crc32.Castagnoli)))
	return batch
}

// Each connection has completed one request, like that of a real client.
func idle() {
	request := kmsg.NewRequestFormatter().AppendRequest(nil, kmsg.NewPtrApiVersionsRequest(), 1)
	for index := range *connectionCount {
		connection, err := net.Dial("tcp", nodes[index%len(nodes)])
		check(err)
		_, err = connection.Write(request)
		check(err)
		var length int32
		check(binary.Read(connection, binary.BigEndian, &length))
		_, err = io.CopyN(io.Discard, connection, int64(length))
		check(err)
		connections = append(connections, connection)
	}
}

// createTopic returns when the cluster has settled: every replica is in sync, and every node leads a partition.
func createTopic() {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{
		{Topic: topic, NumPartitions: int32(*partitionCount), ReplicationFactor: int16(len(nodes))}}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	check(kerr.ErrorForCode(response.Topics[0].ErrorCode))
	for ; ; time.Sleep(backoff) {
		layout = describeTopic()
		leaders := map[int32]bool{}
		for _, partition := range layout.Partitions {
			leaders[partition.Leader] = true
		}
		if len(leaders) == len(nodes) && !leaders[-1] && inSyncReplicas(layout) == len(nodes) {
			return
		}
	}
}

// A node that does not know the topic yet reports no partitions.
func describeTopic() kmsg.MetadataResponseTopic {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	described := response.Topics[0]
	slices.SortFunc(described.Partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return int(a.Partition - b.Partition) })
	return described
}

// inSyncReplicas returns the minimum over the partitions.
func inSyncReplicas(described kmsg.MetadataResponseTopic) int {
	count := len(nodes)
	for _, partition := range described.Partitions {
		count = min(count, len(partition.ISR))
	}
	return count
}

func deleteTopic() {
	request := kmsg.NewPtrDeleteTopicsRequest()
	request.TopicNames, request.Topics = []string{topic}, []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	check(kerr.ErrorForCode(response.Topics[0].ErrorCode))
}

func newClient(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(nodes...),
		kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.UnknownTopicRetries(-1),
		// The default of 20 retries would last one second, which an election of the controller can exceed.
		kgo.RequestRetries(int(overtime/backoff)),
		kgo.MetadataMinAge(backoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
	)...)
	check(err)
	return client
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
