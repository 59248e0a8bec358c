// The observer of the case link of `cargo xtask bench`: copy_watch SOURCE TOPIC PARTITIONS. It is built with chaos-tests/go.mod.
//
// It reads the source's topic, and prints "RESULT records=COUNT". Each line of standard input then names a target cluster. It prints
// "measuring" when the target has its first records, and "RESULT NAME=VALUE …" for the others when it has all. After another line,
// it reads the copy and prints "RESULT". It exits with an error if an offset, a timestamp or a value differs.
package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	pollInterval = 50 * time.Millisecond
	limit        = 15 * time.Minute
)

var (
	ctx        = context.Background()
	topic      string
	partitions int
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: copy_watch SOURCE TOPIC PARTITIONS")
	}
	var err error
	topic = os.Args[2]
	partitions, err = strconv.Atoi(os.Args[3])
	check(err)
	watchdog := time.AfterFunc(limit, func() { log.Fatal("the copy has stalled") })
	source := connect(os.Args[1])
	total := awaitRecords(source, 1)
	original := checksums(source, total)
	source.Close()
	fmt.Printf("RESULT records=%d\n", total)

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		watchdog.Reset(limit)
		target := connect(input.Text())
		remaining := total - awaitRecords(target, 1)
		if remaining <= 0 {
			log.Fatal("the copy was complete before the measurement began: use a larger backlog")
		}
		begin := time.Now()
		fmt.Println("measuring")
		awaitRecords(target, total)
		fmt.Printf("RESULT records=%d records_per_s=%f\n", remaining, float64(remaining)/time.Since(begin).Seconds())
		input.Scan()
		if awaitRecords(target, total) != total || !slices.Equal(checksums(target, total), original) {
			log.Fatal("the copy differs from the source")
		}
		target.Close()
		fmt.Println("RESULT")
	}
}

func connect(bootstrap string) *kgo.Client {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.MetadataMinAge(pollInterval),
		kgo.RetryBackoffFn(func(int) time.Duration { return pollInterval }))
	check(err)
	return client
}

// Waits until the sum of the high watermarks is at least `count`, and returns it.
func awaitRecords(client *kgo.Client, count int64) int64 {
	for {
		if sum := sumOfEnds(client); sum >= count {
			return sum
		}
		time.Sleep(pollInterval)
	}
}

// Returns 0 unless every partition has responded.
func sumOfEnds(client *kgo.Client) (sum int64) {
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic}}
	for index := range partitions {
		partition := kmsg.NewListOffsetsRequestTopicPartition()
		partition.Partition, partition.Timestamp = int32(index), -1
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, partition)
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return 0
	}
	for _, listed := range response.Topics {
		for _, partition := range listed.Partitions {
			if partition.ErrorCode != 0 {
				return 0
			}
			sum += partition.Offset
		}
	}
	return sum
}

// Reads `count` records, and returns a checksum per partition.
func checksums(client *kgo.Client, count int64) []uint32 {
	sums := make([]uint32, partitions)
	client.AddConsumeTopics(topic)
	for count > 0 {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			head := binary.AppendVarint(binary.AppendVarint(nil, record.Offset), record.Timestamp.UnixMilli())
			for _, bytes := range [][]byte{head, record.Value} {
				sums[record.Partition] = crc32.Update(sums[record.Partition], crc32.IEEETable, bytes)
			}
			count--
		})
	}
	return sums
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
