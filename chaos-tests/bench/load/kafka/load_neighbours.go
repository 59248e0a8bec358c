// The heavy clients of a shared cluster. Each load prints "measuring leader=NODE", and starts when standard input has a line.
//
//	catching-up   -consumers consumers read a backlog of -records records again and again, with the fetch sizes of Java's consumer
//	slow-uplinks  -producers producers each take -seconds to send one batch of -batch records
//	waiting       -producers producers each send one such batch at once; it must time out or lack replicas
//	recompressed  -producers producers each send five batches of 100 kB of JSON at once
//
// With -well-behaved, one more producer sends single small records to another topic on NODE. The latencies are its own.
package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	hasWellBehaved = flag.Bool("well-behaved", false, "measure the waits of a well-behaved producer beside the load")
	nodeAddresses  = map[int32]string{}
)

func init() {
	verifiedLoads["catching-up"] = catchingUp
	verifiedLoads["slow-uplinks"] = slowUplinks
	verifiedLoads["waiting"] = waitingProducers
	verifiedLoads["recompressed"] = recompressed
}

// runHeavy runs count clients at once, and prints the result when all have ended.
func runHeavy(count int, client func()) {
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, admin)
	check(err)
	for _, broker := range metadata.Brokers {
		nodeAddresses[broker.NodeID] = net.JoinHostPort(broker.Host, fmt.Sprint(broker.Port))
	}
	// Kafka reports a partition before its replicas exist.
	writeEach(0, 1, 1)
	if *hasWellBehaved {
		startWellBehaved()
	}
	fmt.Printf("measuring leader=%d\n", layout.Partitions[0].Leader)
	fmt.Scanln()
	latencies.Lock()
	latencies.ms = nil
	latencies.Unlock()
	begin := time.Now()
	var clients sync.WaitGroup
	for range count {
		clients.Go(client)
	}
	clients.Wait()
	elapsed := time.Since(begin).Seconds()
	isOver.Store(true)
	running.Wait()
	result := fmt.Sprintf("RESULT load_s=%f", elapsed)
	if count := consumed.Load(); count > 0 {
		result += fmt.Sprintf(" records=%d records_per_s=%f", count, float64(count)/elapsed)
	}
	fmt.Println(result + latencyFigures())
	awaitEndOfInput()
}

// Its topic stays in the cluster.
func startWellBehaved() {
	send := kafkaSend(createTopic(topic+"-well-behaved", 8, *durability, ""), layout.Partitions[0].Leader)
	repeat(1, func() { send([]byte("x")) })
	starting.Wait()
	time.Sleep(*leadIn)
}

func slowUplinks(duration time.Duration) {
	const parts = 40
	frame := produceFrame()
	runHeavy(*producerCount, func() {
		connection := dialNode(layout.Partitions[0].Leader)
		defer connection.Close()
		for part := range slices.Chunk(frame, len(frame)/parts+1) {
			time.Sleep(duration / parts)
			connection.send(part)
		}
		check(connection.readProduced())
	})
}

func waitingProducers(time.Duration) {
	frame := produceFrame()
	runHeavy(*producerCount, func() {
		connection := dialNode(layout.Partitions[0].Leader)
		defer connection.Close()
		connection.send(frame)
		err := connection.readProduced()
		if err != kerr.RequestTimedOut && err != kerr.NotEnoughReplicas && err != kerr.NotEnoughReplicasAfterAppend {
			log.Fatal("expected a timeout or too few replicas, found ", err)
		}
	})
}

func recompressed(time.Duration) {
	const inFlight = 5
	small := value
	for value = nil; len(value) < 100_000; {
		value = fmt.Appendf(value, `{"id": %d, "total": %v}`, rand.Int64N(1<<40), rand.Float64())
	}
	frames := bytes.Repeat(produceFrame(), inFlight)
	value = small
	runHeavy(*producerCount, func() {
		connection := dialNode(layout.Partitions[0].Leader)
		defer connection.Close()
		connection.send(frames)
		for range inFlight {
			check(connection.readProduced())
		}
	})
}

func catchingUp(duration time.Duration) {
	largeBatches(*backlogRecords)
	runHeavy(*consumerCount, func() {
		end := time.Now().Add(duration)
		var fetchers sync.WaitGroup
		for node := range nodeAddresses {
			fetchers.Go(func() { fetchBacklog(node, end) })
		}
		fetchers.Wait()
	})
}

// fetchBacklog reads the partitions that a node leads. It ends only after it has got records.
func fetchBacklog(node int32, end time.Time) {
	connection := dialNode(node)
	defer connection.Close()
	// The next offsets of the partitions that are not read to their end.
	offsets := map[int32]int64{}
	for total := int64(0); total == 0 || time.Now().Before(end); {
		if len(offsets) == 0 {
			for _, partition := range layout.Partitions {
				if partition.Leader == node {
					offsets[partition.Partition] = 0
				}
			}
		}
		request := kmsg.NewPtrFetchRequest()
		request.Version, request.ReplicaID, request.MaxWaitMillis, request.MinBytes, request.MaxBytes = 4, -1, 500, 1, 50<<20
		request.Topics = []kmsg.FetchRequestTopic{{Topic: topic}}
		for partition, offset := range offsets {
			request.Topics[0].Partitions = append(request.Topics[0].Partitions,
				kmsg.FetchRequestTopicPartition{Partition: partition, FetchOffset: offset, PartitionMaxBytes: 1 << 20})
		}
		connection.send(kmsg.NewRequestFormatter().AppendRequest(nil, request, 1))
		count := connection.readFetched(offsets)
		consumed.Add(count)
		total += count
	}
}

const produceVersion = 7

// produceFrame encodes a request with one batch for partition 0, without a producer id.
func produceFrame() []byte {
	batch := newBatch(&kmsg.InitProducerIDResponse{ProducerID: -1, ProducerEpoch: -1})
	batch.FirstSequence = -1
	request := kmsg.NewPtrProduceRequest()
	request.Version, request.Acks, request.TimeoutMillis = produceVersion, -1, 15_000
	request.Topics = []kmsg.ProduceRequestTopic{{Topic: topic,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Records: seal(batch.AppendTo(nil))}}}}
	return kmsg.NewRequestFormatter().AppendRequest(nil, request, 1)
}

// A rawConnection discards records as they arrive. Hundreds of real consumers would need gigabytes.
type rawConnection struct {
	net.Conn
	input *bufio.Reader
}

func dialNode(node int32) rawConnection {
	connection, err := net.Dial("tcp", nodeAddresses[node])
	check(err)
	return rawConnection{connection, bufio.NewReaderSize(connection, 128<<10)}
}

func (connection rawConnection) send(data []byte) {
	_, err := connection.Write(data)
	check(err)
}

func (connection rawConnection) decode(fields any) {
	check(binary.Read(connection.input, binary.BigEndian, fields))
}

func (connection rawConnection) skip(count int) {
	_, err := connection.input.Discard(count)
	check(err)
}

func (connection rawConnection) readProduced() error {
	var header struct{ Length, CorrelationID int32 }
	connection.decode(&header)
	body := make([]byte, header.Length-4)
	_, err := io.ReadFull(connection.input, body)
	check(err)
	response := kmsg.ProduceResponse{Version: produceVersion}
	check(response.ReadFrom(body))
	return kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
}

// readFetched reads a response of version 4, advances the offsets, and returns the number of records.
func (connection rawConnection) readFetched(offsets map[int32]int64) (count int64) {
	// The length, the correlation id, the throttle time, the number of topics, and the name.
	connection.skip(4*4 + 2 + len(topic))
	var partitions, recordBytes int32
	connection.decode(&partitions)
	for range partitions {
		var partition struct {
			Index                           int32
			ErrorCode                       int16
			HighWatermark, LastStableOffset int64
			AbortedCount                    int32
		}
		connection.decode(&partition)
		check(kerr.ErrorForCode(partition.ErrorCode))
		connection.decode(&recordBytes)
		added := connection.readBatches(max(int(recordBytes), 0))
		count += added
		if offsets[partition.Index] += added; offsets[partition.Index] >= partition.HighWatermark {
			delete(offsets, partition.Index)
		}
	}
	return count
}

// readBatches returns the number of records in the whole batches. Kafka may truncate the last one.
func (connection rawConnection) readBatches(leftBytes int) (count int64) {
	const lengthAt, countAt, headerBytes = 8, 57, 61
	for leftBytes >= headerBytes {
		header, err := connection.input.Peek(headerBytes)
		check(err)
		batchBytes := lengthAt + 4 + int(binary.BigEndian.Uint32(header[lengthAt:]))
		if batchBytes > leftBytes {
			break
		}
		count += int64(binary.BigEndian.Uint32(header[countAt:]))
		connection.skip(batchBytes)
		leftBytes -= batchBytes
	}
	connection.skip(leftBytes)
	return count
}
