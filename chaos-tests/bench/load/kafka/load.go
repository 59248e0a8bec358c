// The Kafka load of `cargo xtask bench`: load [FLAGS] LOAD. It is built with chaos-tests/go.mod.
//
// It creates a topic, starts the load, and prints "measuring leader=NODE" after -lead-in; NODE leads partition 0. After -seconds it
// prints "RESULT NAME=VALUE …". When standard input is closed, it deletes the topic and exits. The loads are:
//
//	calls   -producers producers; each sends one record to its partition and waits for the acknowledgement
//	stream  one batching producer
//	keyed   stream, with each record in the next partition, as with evenly spread keys
//	behind  keyed, beside a consumer that stays five seconds behind it
//	paced   -producers producers send -rate records per second in all to -groups consumer groups; latencies end at the consumer
//	mixed   calls, beside a group with one consumer per partition that commits its offset after every poll
//	spread  -producers producers; each sends -batch records to the next of all partitions and waits for the acknowledgement
//	idle    no requests, on -connections open connections
//
// Two other loads write a backlog of -records records, and print "RESULT records=COUNT". For each line "FIRST STEP" of standard input,
// a new consumer then reads the partitions FIRST, FIRST + STEP, … completely, and a result is printed. The line "reassign" instead
// moves a quarter of the replicas to a fourth node, "each" reads with one consumer per partition, and "grow" writes 1 % more records.
//
//	large-batches  the batches of stream
//	small-batches  one record per batch, from -producers producers
//
// Each file load_NAME.go adds a load that verifies its outcome.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const (
	// The defaults of franz-go would hide a fail-over of less than a few seconds.
	backoff = 50 * time.Millisecond
	// A load that takes this much longer than planned has stalled.
	overtime = 2 * time.Minute

	consumerLag     = 5 * time.Second
	largeBatchBytes = 256 << 10
)

var (
	bootstrap       = flag.String("bootstrap", "127.0.0.1:9092", "the addresses of all nodes, separated by commas")
	seconds         = flag.Int("seconds", 4, "the duration of the measurement; 0 measures until standard input has a line")
	leadIn          = flag.Duration("lead-in", time.Second, "the duration of the load before the measurement")
	partitionCount  = flag.Int("partitions", 8, "the partitions of the topic")
	valueBytes      = flag.Int("bytes", 1024, "the size of a record's value")
	producerCount   = flag.Int("producers", 1, "the number of producers")
	backlogRecords  = flag.Int("records", 0, "the records of a backlog, a multiple of -partitions")
	partitionStep   = flag.Int("step", 1, "the distance between the partitions that large-batches writes to")
	durability      = flag.String("durability", "", "Duolog's replication and flush, such as sync-async")
	batchRecords    = flag.Int("batch", 1, "the records in a batch of spread")
	connectionCount = flag.Int("connections", 0, "the connections of idle")
	recordsPerS     = flag.Int("rate", 0, "the records per second of paced and watched, and of large-batches and bulk, where 0 is unlimited")
	groupCount      = flag.Int("groups", 1, "the consumer groups of paced")
	configs         = flag.String("configs", "", "the configs of the topic, as KEY=VALUE,KEY=VALUE")
	securityDir     = flag.String("security", "", "a directory with ca.crt and the password of admin; clients then use TLS and SCRAM")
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
	watchdog    *time.Timer

	// The clients that have not completed their first request, and the producers that have not completed their last.
	starting, running          sync.WaitGroup
	isOver                     atomic.Bool
	records, commits, consumed atomic.Int64
	latencies                  struct {
		sync.Mutex
		ms []float64
	}
)

// These loads measure themselves. They exit with an error if their outcome is wrong.
var verifiedLoads = map[string]func(time.Duration){}

func main() {
	loads := map[string]func(){"calls": calls, "stream": func() { stream() }, "keyed": keyed, "behind": behind, "paced": paced,
		"mixed": mixed, "spread": spread, "idle": idle, "large-batches": func() { largeBatches(*backlogRecords) }, "small-batches": smallBatches}
	flag.StringVar(&topic, "topic", topic, "the name of the topic")
	flag.Parse()
	start, runVerified := loads[flag.Arg(0)], verifiedLoads[flag.Arg(0)]
	if start == nil && runVerified == nil {
		log.Fatal("usage: load [FLAGS] ", strings.Join(slices.AppendSeq(slices.Sorted(maps.Keys(loads)), maps.Keys(verifiedLoads)), "|"))
	}
	duration := time.Duration(*seconds) * time.Second
	watchdog = time.AfterFunc(duration+overtime, func() { log.Fatal("the load has stalled, or the cluster has not settled") })
	nodes, value = strings.Split(*bootstrap, ","), make([]byte, *valueBytes)
	rand.Read(value)
	admin = newClient()
	layout = createTopic(topic, *partitionCount, *durability, *configs)
	defer deleteTopic()
	if runVerified != nil {
		runVerified(duration)
		return
	}
	start()
	if *backlogRecords > 0 {
		watchdog.Stop()
		serveReads()
		return
	}
	starting.Wait()
	time.Sleep(*leadIn)
	measure(duration)
	awaitEndOfInput()
}

// The caller samples the CPU times before it closes the input.
func awaitEndOfInput() {
	watchdog.Stop()
	io.Copy(io.Discard, os.Stdin)
	watchdog.Reset(overtime)
}

// forEachNumber runs a measurement for the number in each line of standard input.
func forEachNumber(run func(int)) {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		number, err := strconv.Atoi(input.Text())
		check(err)
		watchdog.Reset(time.Duration(*seconds)*time.Second + overtime)
		run(number)
	}
}

// pace waits until the record with this index is due at -rate.
func pace(begin time.Time, index int) {
	if *recordsPerS > 0 {
		time.Sleep(time.Until(begin.Add(time.Duration(index) * time.Second / time.Duration(*recordsPerS))))
	}
}

func await(condition func() bool) {
	for !condition() {
		time.Sleep(backoff)
	}
}

// The measurement ends when the requests in flight are acknowledged.
func measure(duration time.Duration) {
	latencies.Lock()
	latencies.ms = nil
	latencies.Unlock()
	records.Store(0)
	commits.Store(0)
	consumed.Store(0)
	begin := time.Now()
	fmt.Printf("measuring leader=%d\n", layout.Partitions[0].Leader)
	if time.Sleep(duration); duration == 0 {
		fmt.Scanln()
	}
	isOver.Store(true)
	running.Wait()
	elapsed := time.Since(begin).Seconds()
	result := fmt.Sprintf("RESULT in_sync_replicas=%d", inSyncReplicas(describeTopic(topic)))
	if count := records.Load(); count > 0 {
		result += fmt.Sprintf(" records=%d records_per_s=%f", count, float64(count)/elapsed)
	}
	if count := commits.Load(); count > 0 {
		result += fmt.Sprintf(" offset_commits_per_s=%f", float64(count)/elapsed)
	}
	if count := consumed.Load(); count > 0 {
		result += fmt.Sprintf(" consumed_per_s=%f", float64(count)/elapsed)
	}
	fmt.Println(result + latencyFigures())
}

func latencyFigures() string { return percentiles("", latencies.ms) }

func percentiles(prefix string, ms []float64) string {
	if len(ms) == 0 {
		return ""
	}
	slices.Sort(ms)
	return fmt.Sprintf(" %sp50_ms=%f %sp99_ms=%f %smax_ms=%f", prefix, ms[len(ms)/2], prefix, ms[len(ms)*99/100], prefix, ms[len(ms)-1])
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
			addLatency(begin)
		}
	})
}

func addLatency(begin time.Time) {
	latencies.Lock()
	defer latencies.Unlock()
	latencies.ms = append(latencies.ms, time.Since(begin).Seconds()*1000)
}

func newBatchingProducer(options ...kgo.Opt) *kgo.Client {
	return newClient(append(options, kgo.ProducerLinger(5*time.Millisecond), kgo.ProducerBatchMaxBytes(largeBatchBytes),
		kgo.MaxBufferedRecords((16<<20) / *valueBytes))...)
}

func acknowledged(_ *kgo.Record, err error) {
	check(err)
	records.Add(1)
}

func stream(options ...kgo.Opt) {
	producer := newBatchingProducer(options...)
	check(producer.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr())
	running.Go(func() {
		for !isOver.Load() {
			producer.Produce(ctx, &kgo.Record{Value: value}, acknowledged)
		}
		check(producer.Flush(ctx))
	})
}

// Kafka reports a partition before its replicas exist, so each partition gets a record first.
func keyed() {
	writeEach(0, 1, 1)
	stream(kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
}

// writeEach writes count batches of one record to each of the partitions first, first + step, …
func writeEach(first, step, count int) {
	producer := newClient(kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer producer.Close()
	for range count {
		var round []*kgo.Record
		for partition := first; partition < *partitionCount; partition += step {
			round = append(round, &kgo.Record{Value: value, Partition: int32(partition)})
		}
		check(producer.ProduceSync(ctx, round...).FirstErr())
		// A backlog has no planned duration.
		watchdog.Reset(time.Duration(*seconds)*time.Second + overtime)
	}
}

// The partitions must grow evenly, because the consumer waits for the one that is furthest ahead.
func behind() {
	keyed()
	time.Sleep(consumerLag)
	consumer := newClient(kgo.ConsumeTopics(topic))
	go func() {
		for fetches := consumer.PollFetches(ctx); !isOver.Load(); fetches = consumer.PollFetches(ctx) {
			check(fetches.Err())
			fetches.EachPartition(func(partition kgo.FetchTopicPartition) {
				if count := len(partition.Records); count > 0 {
					time.Sleep(time.Until(partition.Records[count-1].Timestamp.Add(consumerLag)))
					consumed.Add(int64(count))
				}
			})
		}
	}()
}

// A record's key is the time at which it was due, so a stalled producer does not hide a stall.
func paced() {
	if *recordsPerS <= 0 {
		log.Fatal("paced needs -rate")
	}
	// The deliveries that have not happened yet. The first records have no key, and show that the groups have formed.
	var undelivered sync.WaitGroup
	undelivered.Add(*groupCount * *partitionCount)
	writeEach(0, 1, 1)
	for group := range *groupCount {
		consumer := newClient(kgo.ConsumerGroup(fmt.Sprint(topic, "-", group)), kgo.ConsumeTopics(topic))
		go func() {
			for {
				for record := range consumer.PollFetches(ctx).RecordsAll() {
					if len(record.Key) > 0 {
						addLatency(time.Unix(0, int64(binary.BigEndian.Uint64(record.Key))))
					}
					undelivered.Done()
				}
			}
		}()
	}
	undelivered.Wait()
	var producers []*kgo.Client
	for range *producerCount {
		producers = append(producers, newClient(kgo.ProducerLinger(time.Millisecond), kgo.RecordPartitioner(kgo.RoundRobinPartitioner())))
	}
	running.Go(func() {
		for sent, begin := 0, time.Now(); !isOver.Load(); sent++ {
			due := begin.Add(time.Duration(sent) * time.Second / time.Duration(*recordsPerS))
			time.Sleep(time.Until(due))
			undelivered.Add(*groupCount)
			record := &kgo.Record{Key: binary.BigEndian.AppendUint64(nil, uint64(due.UnixNano())), Value: value}
			producers[sent%len(producers)].Produce(ctx, record, acknowledged)
		}
		undelivered.Wait()
	})
}

func largeBatches(count int) {
	producer := newBatchingProducer(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer producer.Close()
	begin := time.Now()
	for index := range count {
		pace(begin, index)
		producer.Produce(ctx, &kgo.Record{Value: value, Partition: int32(index * *partitionStep % *partitionCount)}, acknowledged)
	}
	check(producer.Flush(ctx))
}

func smallBatches() {
	for index := range *producerCount {
		running.Go(func() { writeEach(index, *producerCount, *backlogRecords / *partitionCount) })
	}
	running.Wait()
}

func serveReads() {
	fmt.Printf("RESULT records=%d\n", *backlogRecords)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch input.Text() {
		case "reassign":
			reassign()
		case "each":
			printRead(readEach())
		case "grow":
			largeBatches(*backlogRecords / 100)
			fmt.Println("RESULT")
		default:
			var first, step int
			_, err := fmt.Sscan(input.Text(), &first, &step)
			check(err)
			printRead(read(first, step))
		}
	}
}

// Each of the three nodes gives up as many replicas.
func reassign() {
	const added = 3
	request := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	request.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: topic}}
	for _, partition := range layout.Partitions {
		from, to := partition.Partition%(added+1), int32(added)
		if slices.Contains(partition.Replicas, to) {
			from, to = to, from
		}
		if at := slices.Index(partition.Replicas, from); at >= 0 {
			partition.Replicas[at] = to
			request.Topics[0].Partitions = append(request.Topics[0].Partitions,
				kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: partition.Partition, Replicas: partition.Replicas})
		}
	}
	begin := time.Now()
	response, err := request.RequestWith(ctx, admin)
	check(err)
	check(kerr.ErrorForCode(response.ErrorCode))
	for _, partition := range response.Topics[0].Partitions {
		check(kerr.ErrorForCode(partition.ErrorCode))
	}
	for watchdog.Reset(5 * overtime); ; time.Sleep(backoff) {
		moving, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, admin)
		check(err)
		check(kerr.ErrorForCode(moving.ErrorCode))
		if len(moving.Topics) == 0 {
			break
		}
	}
	watchdog.Stop()
	movedRecords := len(request.Topics[0].Partitions) * *backlogRecords / *partitionCount
	fmt.Printf("RESULT moved_mib=%d records_per_s=%f\n", movedRecords**valueBytes>>20, float64(movedRecords)/time.Since(begin).Seconds())
}

// read returns the number of records and the seconds that they took.
func read(first, step int) (int, float64) {
	starts := map[int32]kgo.Offset{}
	for partition := first; partition < *partitionCount; partition += step {
		starts[int32(partition)] = kgo.NewOffset().AtStart()
	}
	limited, cancel := context.WithTimeout(ctx, overtime)
	defer cancel()
	begin, count := time.Now(), 0
	// A fetch of finished partitions must not delay the others.
	consumer := newClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts}), kgo.FetchMaxWait(100*time.Millisecond))
	for count < len(starts)*(*backlogRecords / *partitionCount) {
		fetches := consumer.PollFetches(limited)
		check(fetches.Err())
		count += fetches.NumRecords()
	}
	elapsed := time.Since(begin).Seconds()
	consumer.Close()
	return count, elapsed
}

func readEach() (int, float64) {
	begin := time.Now()
	for partition := range *partitionCount {
		running.Go(func() { read(partition, *partitionCount) })
	}
	running.Wait()
	return *backlogRecords, time.Since(begin).Seconds()
}

func printRead(count int, elapsed float64) {
	fmt.Printf("RESULT records=%d records_per_s=%f\n", count, float64(count)/elapsed)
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
// Each partition gets a record first. Otherwise a short run would measure only the first batches of new partitions.
func spread() {
	writeEach(0, 1, 1)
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

func replicationFactor() int { return min(len(nodes), 3) }

// createTopic returns when the cluster has settled: every replica is in sync, and every node leads a partition.
func createTopic(topic string, partitions int, durability, configs string) kmsg.MetadataResponseTopic {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{
		{Topic: topic, NumPartitions: int32(partitions), ReplicationFactor: int16(replicationFactor())}}
	if replication, flush, isSet := strings.Cut(durability, "-"); isSet {
		request.Topics[0].Configs = []kmsg.CreateTopicsRequestTopicConfig{
			{Name: "duolog.replication", Value: &replication}, {Name: "duolog.flush", Value: &flush}}
	}
	for config := range strings.SplitSeq(configs, ",") {
		if name, value, isSet := strings.Cut(config, "="); isSet {
			request.Topics[0].Configs = append(request.Topics[0].Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
		}
	}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	check(kerr.ErrorForCode(response.Topics[0].ErrorCode))
	for ; ; time.Sleep(backoff) {
		layout := describeTopic(topic)
		leaders := map[int32]bool{}
		for _, partition := range layout.Partitions {
			leaders[partition.Leader] = true
		}
		if len(leaders) == len(nodes) && !leaders[-1] && inSyncReplicas(layout) == replicationFactor() {
			return layout
		}
	}
}

// A node that does not know the topic yet reports no partitions.
func describeTopic(topic string) kmsg.MetadataResponseTopic {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	described := response.Topics[0]
	slices.SortFunc(described.Partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return int(a.Partition - b.Partition) })
	return described
}

// ledBy returns the partitions that a node leads.
func ledBy(described kmsg.MetadataResponseTopic, node int32) (partitions []int32) {
	for _, partition := range described.Partitions {
		if partition.Leader == node {
			partitions = append(partitions, partition.Partition)
		}
	}
	return partitions
}

// movedPartitions counts the partitions that have had a new leader since the topic was created.
func movedPartitions() (count int) {
	for index, partition := range describeTopic(topic).Partitions {
		if before := layout.Partitions[index]; partition.Leader != before.Leader || partition.LeaderEpoch != before.LeaderEpoch {
			count++
		}
	}
	return count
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
	client, err := kgo.NewClient(append(slices.Concat(options, securityOptions()),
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

func securityOptions() []kgo.Opt {
	if *securityDir == "" {
		return nil
	}
	certificate, err := os.ReadFile(filepath.Join(*securityDir, "ca.crt"))
	check(err)
	password, err := os.ReadFile(filepath.Join(*securityDir, "password"))
	check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	login := scram.Auth{User: "admin", Pass: string(password)}
	return []kgo.Opt{kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(login.AsSha256Mechanism())}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
