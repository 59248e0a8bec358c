// The load of the topic cases of `cargo xtask bench`: topic_load BOOTSTRAP TOPICS_PER_REQUEST.
// It is built with chaos-tests/go.mod.
//
// It creates 2,000 topics of three partitions, one request at a time, and leaves them. Kafka responds before its brokers
// have the partitions, so the measurement ends when the leader of each partition has answered ListOffsets.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	topicCount  = 2000
	warmUpCount = 100
	partitions  = 3
	replicas    = 3
	backoff     = 100 * time.Millisecond
	limit       = 10 * time.Minute
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: topic_load BOOTSTRAP TOPICS_PER_REQUEST")
	}
	perRequest, err := strconv.Atoi(os.Args[2])
	check(err)
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.MetadataMinAge(backoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
	)
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()

	awaitUsable(ctx, client, create(ctx, client, "warm-up", warmUpCount, 1))
	fmt.Println("measuring")
	begin := time.Now()
	topics := create(ctx, client, "topic", topicCount, perRequest)
	acknowledged := time.Since(begin)
	awaitUsable(ctx, client, topics)
	fmt.Printf("RESULT records=%d acknowledged_s=%f usable_s=%f\n", topicCount, acknowledged.Seconds(), time.Since(begin).Seconds())
	// The driver still reads the CPU time of this process.
	io.Copy(io.Discard, os.Stdin)
}

func create(ctx context.Context, client *kgo.Client, prefix string, count, perRequest int) (topics []string) {
	for number := range count {
		topics = append(topics, fmt.Sprintf("%s-%d", prefix, number))
	}
	for names := range slices.Chunk(topics, perRequest) {
		request := kmsg.NewPtrCreateTopicsRequest()
		for _, name := range names {
			request.Topics = append(request.Topics, kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: replicas})
		}
		response, err := request.RequestWith(ctx, client)
		check(err)
		for _, topic := range response.Topics {
			check(kerr.ErrorForCode(topic.ErrorCode))
		}
	}
	return topics
}

// It polls a few topics at a time, so that the polls do not slow the brokers.
func awaitUsable(ctx context.Context, client *kgo.Client, topics []string) {
	for names := range slices.Chunk(topics, 100) {
		for usablePartitions(ctx, client, names) < len(names)*partitions {
			check(ctx.Err())
			time.Sleep(backoff)
		}
	}
}

func usablePartitions(ctx context.Context, client *kgo.Client, topics []string) (count int) {
	request := kmsg.NewPtrListOffsetsRequest()
	for _, name := range topics {
		topic := kmsg.ListOffsetsRequestTopic{Topic: name}
		for number := range int32(partitions) {
			partition := kmsg.NewListOffsetsRequestTopicPartition()
			partition.Partition, partition.Timestamp = number, -1
			topic.Partitions = append(topic.Partitions, partition)
		}
		request.Topics = append(request.Topics, topic)
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return 0
	}
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			if partition.ErrorCode == 0 {
				count++
			}
		}
	}
	return count
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
