// The load check-back: -producers threads share one client. Each prepares a record, waits for the acknowledgement, and sends the commit
// without waiting. RocketMQ's classic client does the same. The measurement ends when all records are published.
package main

import (
	"bytes"
	"fmt"
	"log"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func init() { verifiedLoads["check-back"] = checkBack }

// The topic needs duolog.check.topic in -configs.
func checkBack(duration time.Duration) {
	producer := newClient(kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	prepareAndCommit(producer, *leadIn)
	awaitPublication()
	latencies.ms = nil

	fmt.Println("measuring")
	begin, before := time.Now(), records.Load()
	prepareAndCommit(producer, duration)
	count, sendSeconds := float64(records.Load()-before), time.Since(begin).Seconds()
	awaitPublication()
	fmt.Printf("RESULT records=%.0f records_per_s=%f prepared_per_s=%f%s\n",
		count, count/time.Since(begin).Seconds(), count/sendSeconds, latencyFigures())

	awaitEndOfInput()
	check(producer.Flush(ctx))
	verifyPublication()
}

// A record's number is its id and its key.
func prepareAndCommit(producer *kgo.Client, duration time.Duration) {
	end := time.Now().Add(duration)
	for range *producerCount {
		running.Go(func() {
			for begin := time.Now(); begin.Before(end); begin = time.Now() {
				number := records.Add(1) - 1
				id, partition := strconv.AppendInt(nil, number, 10), int32(number%int64(*partitionCount))
				prepare := &kgo.Record{Partition: partition, Key: id, Value: value, Headers: []kgo.RecordHeader{{Key: "duolog.prepare", Value: id}}}
				check(producer.ProduceSync(ctx, prepare).FirstErr())
				commit := &kgo.Record{Partition: partition, Headers: []kgo.RecordHeader{{Key: "duolog.commit", Value: id}}}
				producer.Produce(ctx, commit, func(_ *kgo.Record, err error) { check(err) })
				addLatency(begin)
			}
		})
	}
	running.Wait()
}

func awaitPublication() {
	await(func() bool { return published() >= records.Load() })
}

// published returns the sum of the end offsets.
func published() (count int64) {
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	for index := range int32(*partitionCount) {
		request.Topics[0].Partitions = append(request.Topics[0].Partitions,
			kmsg.ListOffsetsRequestTopicPartition{Partition: index, CurrentLeaderEpoch: -1, Timestamp: -1})
	}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	for _, partition := range response.Topics[0].Partitions {
		check(kerr.ErrorForCode(partition.ErrorCode))
		count += partition.Offset
	}
	return count
}

// The topic must have each record once, and nothing else.
func verifyPublication() {
	consumer, isRead := newClient(kgo.ConsumeTopics(topic)), make([]bool, records.Load())
	defer consumer.Close()
	for slices.Contains(isRead, false) {
		fetches := consumer.PollFetches(ctx)
		check(fetches.Err())
		for record := range fetches.RecordsAll() {
			number, err := strconv.Atoi(string(record.Key))
			if err != nil || isRead[number] || !bytes.Equal(record.Value, value) {
				log.Fatalf("partition %d, offset %d: the record %q is a duplicate, or was never prepared", record.Partition, record.Offset, record.Key)
			}
			isRead[number] = true
		}
	}
	if count := published(); count != records.Load() {
		log.Fatalf("%d records were committed, but the topic has %d", records.Load(), count)
	}
}
