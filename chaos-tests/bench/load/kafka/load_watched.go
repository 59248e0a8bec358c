// The load "watched": one producer sends -rate single records per second to partition 0.
//
// Each line COUNT of standard input starts a measurement. A consumer then watches COUNT partitions of the same leader,
// including partition 0. With 0, there is no consumer.
package main

import (
	"fmt"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func init() { verifiedLoads["watched"] = watched }

type watcher struct{ fetches, nextOffset atomic.Int64 }

func watched(duration time.Duration) {
	producer := newClient(kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	// A consumer stays until the next line, so that the caller does not measure its end.
	closeConsumer := func() {}
	defer func() { closeConsumer() }()
	forEachNumber(func(count int) {
		closeConsumer()
		var progress watcher
		if count > 0 {
			closeConsumer = sync.OnceFunc(progress.start(count).Close)
		}
		send := func(duration time.Duration) int {
			begin, total := time.Now(), int(duration.Seconds()*float64(*recordsPerS))
			for sent := range total {
				pace(begin, sent)
				check(producer.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr())
				records.Add(1)
			}
			// The wait is the same with and without a consumer, because an idle node uses CPU too.
			time.Sleep(backoff)
			await(func() bool { return count == 0 || progress.nextOffset.Load() == records.Load() })
			return total
		}
		send(*leadIn)
		fmt.Println("measuring")
		progress.fetches.Store(0)
		sent := send(duration)
		fmt.Printf("RESULT records=%d fetches=%d\n", sent, progress.fetches.Load())
	})
}

func (progress *watcher) start(count int) *kgo.Client {
	partitions := ledBy(layout, layout.Partitions[0].Leader)
	if len(partitions) < count {
		log.Fatalf("expected %d partitions with one leader, found %d", count, len(partitions))
	}
	starts := map[int32]kgo.Offset{}
	for _, partition := range partitions[:count] {
		starts[partition] = kgo.NewOffset().AtStart()
	}
	consumer := newClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts}),
		kgo.WithHooks(progress), kgo.FetchMaxWait(500*time.Millisecond))
	go func() {
		for fetches := consumer.PollFetches(ctx); !fetches.IsClientClosed(); fetches = consumer.PollFetches(ctx) {
			check(fetches.Err())
			progress.nextOffset.Add(int64(fetches.NumRecords()))
		}
	}()
	return consumer
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (progress *watcher) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.Fetch.Int16() {
		progress.fetches.Add(1)
	}
}
