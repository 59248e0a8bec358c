// The load "bulk": -producers batching producers send -rate records per second in all, or as many as they can.
//
// With -lone, small senders run beside them. Each waits for its acknowledgement, and then pauses for 20 to 80 ms.
// Their topics stay in the cluster. They use the leader of partition 0.
// With three data groups on three nodes, a leader stands for one broker group.
//
//	kafka     one sender to a sync/sync topic and one to an async/async topic, each with a consumer, and the same senders at another leader
//	rocketmq  the same, with the sends of RocketMQ's classic protocol
//	commit    a consumer group that commits an offset
package main

import (
	"encoding/binary"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const loneValueBytes = 100

var (
	hasOneLeader = flag.Bool("one-leader", false, "bulk writes only to the partitions that have the leader of partition 0")
	loneKind     = flag.String("lone", "", "the small senders beside bulk: kafka, rocketmq or commit")
)

func init() { verifiedLoads["bulk"] = bulk }

type loneSender struct {
	// The prefix of its figures.
	name string
	send func(value []byte)
	// The time from each send to the consumer, in milliseconds; nil without a consumer.
	deliveries chan float64
}

func bulk(duration time.Duration) {
	senders := newLoneSenders()
	for _, sender := range senders {
		// The first request also connects.
		sender.run(0)
	}
	for range *producerCount {
		starting.Add(1)
		running.Go(produceBulk)
	}
	starting.Wait()
	time.Sleep(*leadIn)
	fmt.Println("measuring")
	begin, before := time.Now(), records.Load()
	figures := make([]string, len(senders))
	var sending sync.WaitGroup
	for index, sender := range senders {
		sending.Go(func() { figures[index] = sender.run(duration) })
	}
	time.Sleep(duration)
	// The bulk continues until the last small request has ended.
	sending.Wait()
	count := records.Load() - before
	rate := float64(count) / time.Since(begin).Seconds()
	fmt.Printf("RESULT records=%d records_per_s=%f bulk_mb_per_s=%f moved_partitions=%d%s\n",
		count, rate, rate*float64(*valueBytes)/1e6, movedPartitions(), strings.Join(figures, ""))
	isOver.Store(true)
	running.Wait()
	awaitEndOfInput()
}

// produceBulk fills one batch for each partition in turn.
func produceBulk() {
	const recordHeaderBytes = 16
	var partitions []int32
	for _, partition := range layout.Partitions {
		if !*hasOneLeader || partition.Leader == layout.Partitions[0].Leader {
			partitions = append(partitions, partition.Partition)
		}
	}
	perBatch := max(1, largeBatchBytes/(*valueBytes+recordHeaderBytes))
	producer := newBatchingProducer(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	check(producer.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr())
	starting.Done()
	for sent, begin := 0, time.Now(); !isOver.Load(); sent++ {
		pace(begin, sent**producerCount)
		producer.Produce(ctx, &kgo.Record{Value: value, Partition: partitions[sent/perBatch%len(partitions)]}, acknowledged)
	}
	check(producer.Flush(ctx))
}

func newLoneSenders() []loneSender {
	switch *loneKind {
	case "":
		return nil
	case "kafka":
		return newLoneProducers(kafkaSend)
	case "rocketmq":
		return newLoneProducers(classicSend)
	case "commit":
		return []loneSender{newCommitter()}
	}
	log.Fatal("-lone takes kafka, rocketmq or commit, found ", *loneKind)
	return nil
}

func newLoneProducers(connect func(target kmsg.MetadataResponseTopic, leader int32) func([]byte)) (senders []loneSender) {
	leader := layout.Partitions[0].Leader
	for _, mode := range []string{"sync", "async"} {
		target := createTopic(topic+"-"+mode, len(nodes), mode+"-"+mode, "")
		senders = append(senders,
			loneSender{name: mode, send: connect(target, leader), deliveries: consumeLone(target, leader)},
			loneSender{name: "other_group_" + mode, send: connect(target, (leader+1)%int32(len(nodes)))})
	}
	return senders
}

func kafkaSend(target kmsg.MetadataResponseTopic, leader int32) func([]byte) {
	producer := newClient(kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	partition := ledBy(target, leader)[0]
	return func(value []byte) {
		check(producer.ProduceSync(ctx, &kgo.Record{Topic: *target.Topic, Partition: partition, Value: value}).FirstErr())
	}
}

// A failed send is repeated, as by a client library.
func classicSend(target kmsg.MetadataResponseTopic, leader int32) func([]byte) {
	connection := dialBroker(*target.Topic, leader, leader)
	return func(value []byte) {
		await(func() bool {
			connection.sendMessage(*target.Topic, 0, 0, value)
			_, err := connection.readSent()
			if err != nil {
				log.Print("retrying: ", err)
			}
			return err == nil
		})
	}
}

// A value begins with the time of its send. A repeated send may be stored twice.
func consumeLone(target kmsg.MetadataResponseTopic, leader int32) chan float64 {
	// There is room for all sends of a measurement.
	deliveries := make(chan float64, 100*(*seconds+1))
	starts := map[int32]kgo.Offset{ledBy(target, leader)[0]: kgo.NewOffset().AtStart()}
	consumer := newClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{*target.Topic: starts}))
	go func() {
		var previousNs int64
		for {
			fetches := consumer.PollFetches(ctx)
			check(fetches.Err())
			for record := range fetches.RecordsAll() {
				if sentNs := int64(binary.BigEndian.Uint64(record.Value)); sentNs != previousNs {
					deliveries <- time.Since(time.Unix(0, sentNs)).Seconds() * 1000
					previousNs = sentNs
				}
			}
		}
	}()
	return deliveries
}

// The consumer group has no members, like that of a consumer that assigns its own partitions.
func newCommitter() loneSender {
	leader, target, client := layout.Partitions[0].Leader, createTopic(topic+"-commit", len(nodes), "", ""), newClient()
	partition := kmsg.NewOffsetCommitRequestTopicPartition()
	partition.Partition = ledBy(target, leader)[0]
	group := groupCoordinatedBy(leader)
	return loneSender{name: "commit", send: func([]byte) {
		partition.Offset++
		request := kmsg.NewPtrOffsetCommitRequest()
		request.Group = group
		request.Topics = []kmsg.OffsetCommitRequestTopic{
			{Topic: *target.Topic, TopicID: target.TopicID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{partition}}}
		retry(func() int16 {
			response, err := request.RequestWith(ctx, client)
			check(err)
			return response.Topics[0].Partitions[0].ErrorCode
		})
	}}
}

func groupCoordinatedBy(node int32) string {
	for index := 0; ; index++ {
		group := fmt.Sprint(topic, "-", index)
		request := kmsg.NewPtrFindCoordinatorRequest()
		request.CoordinatorKeys = []string{group}
		response, err := request.RequestWith(ctx, admin)
		check(err)
		check(kerr.ErrorForCode(response.Coordinators[0].ErrorCode))
		if response.Coordinators[0].NodeID == node {
			return group
		}
	}
}

// run sends at least once, waits for the consumer, and returns the figures.
func (sender loneSender) run(duration time.Duration) string {
	var waitsMs, deliveriesMs []float64
	for end := time.Now().Add(duration); len(waitsMs) == 0 || time.Now().Before(end); {
		begin, value := time.Now(), make([]byte, loneValueBytes)
		binary.BigEndian.PutUint64(value, uint64(begin.UnixNano()))
		sender.send(value)
		waitsMs = append(waitsMs, time.Since(begin).Seconds()*1000)
		time.Sleep(20*time.Millisecond + rand.N(60*time.Millisecond))
	}
	for sender.deliveries != nil && len(deliveriesMs) < len(waitsMs) {
		deliveriesMs = append(deliveriesMs, <-sender.deliveries)
	}
	return fmt.Sprintf(" %s_requests=%d", sender.name, len(waitsMs)) +
		percentiles(sender.name+"_", waitsMs) + percentiles(sender.name+"_consumer_", deliveriesMs)
}
