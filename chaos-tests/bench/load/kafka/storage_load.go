// The load of the storage cases of `cargo xtask bench`: storage_load LOAD BOOTSTRAP TOPICS PARTITIONS COUNT.
// It is built with chaos-tests/go.mod.
//
// Records have 1 KiB. Each result is a line "NAME VALUE". The loads are:
//
//	stream   COUNT records per partition, in large batches; the only load for which TOPICS may be a comma-separated list
//	paced    COUNT records per second; it prints "measuring 1" after a warm-up, and measures until standard input is closed
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	recordBytes = 1024
	warmUp      = 2 * time.Second
	// A record that takes this long has stalled.
	stallLimit = 5 * time.Minute
	// The defaults of franz-go would notice a restarted node seconds late.
	backoff = 50 * time.Millisecond
)

var (
	ctx        = context.Background()
	bootstrap  string
	topics     []string
	partitions []int32
	count      int
	value      = make([]byte, recordBytes)
)

func main() {
	loads := map[string]func(){"stream": stream, "paced": paced}
	if len(os.Args) != 6 || loads[os.Args[1]] == nil {
		log.Fatal("usage: storage_load stream|paced BOOTSTRAP TOPICS PARTITIONS COUNT")
	}
	bootstrap, topics = os.Args[2], strings.Split(os.Args[3], ",")
	var partitionCount int32
	_, err := fmt.Sscanf(os.Args[4]+" "+os.Args[5], "%d %d", &partitionCount, &count)
	check(err)
	for partition := range partitionCount {
		partitions = append(partitions, partition)
	}
	rand.Read(value)
	loads[os.Args[1]]()
}

func stream() {
	producer := newClient(kgo.ProducerLinger(5*time.Millisecond), kgo.ProducerBatchMaxBytes(256<<10), kgo.MaxBufferedRecords(16<<10))
	for range count {
		for _, topic := range topics {
			for _, partition := range partitions {
				producer.Produce(ctx, record(topic, partition), func(_ *kgo.Record, err error) { check(err) })
			}
		}
	}
	check(producer.Flush(ctx))
}

// A latency counts from the time at which the record was due, so a stalled producer does not hide a stall.
func paced() {
	producer := newClient(kgo.ProducerLinger(0))
	for _, partition := range partitions {
		check(producer.ProduceSync(ctx, record(topics[0], partition)).FirstErr())
	}
	input, closeInput := context.WithCancel(ctx)
	go func() {
		io.Copy(io.Discard, os.Stdin)
		closeInput()
	}()
	// The client calls the promises one at a time.
	var latencies []float64
	begin, warmUpCount := time.Now(), count*int(warmUp/time.Second)
	for sent := 0; sent <= warmUpCount || input.Err() == nil; sent++ {
		due := begin.Add(time.Duration(sent) * time.Second / time.Duration(count))
		time.Sleep(time.Until(due))
		if sent == warmUpCount {
			fmt.Println("measuring 1")
		}
		producer.Produce(ctx, record(topics[0], partitions[sent%len(partitions)]), func(_ *kgo.Record, err error) {
			check(err)
			if sent >= warmUpCount {
				latencies = append(latencies, time.Since(due).Seconds()*1000)
			}
		})
	}
	check(producer.Flush(ctx))
	slices.Sort(latencies)
	fmt.Println("p99_ms", latencies[len(latencies)*99/100])
}

func newClient(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RecordDeliveryTimeout(stallLimit),
		kgo.UnknownTopicRetries(-1),
		kgo.MetadataMinAge(backoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
	)...)
	check(err)
	return client
}

func record(topic string, partition int32) *kgo.Record {
	return &kgo.Record{Topic: topic, Partition: partition, Value: value}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
