// The transactional load of `cargo xtask bench`: transaction_load LOAD BOOTSTRAP TOPIC SECONDS.
// It is built with chaos-tests/go.mod, and needs transaction version 2.
//
// A transaction has 10 records of 1 KiB over the topic's 4 partitions, and an offset commit. Each result is a line "NAME VALUE".
// The loads are:
//
//	throughput  16 producers at full speed
//	latency     one transaction at a time, from the call of commit until a read_committed consumer has all its records
//	failover    one producer; after a quarter of the time it prints "coordinator NODE", and the caller kills that node
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

const (
	producerCount  = 16
	partitionCount = 4
	recordCount    = 10
	recordBytes    = 1024
	// The Java client's retry.backoff.ms. The defaults of franz-go would hide a fail-over of less than a few seconds.
	backoff = 100 * time.Millisecond
	// A load that takes this much longer than planned has stalled.
	overtime = 2 * time.Minute
)

var (
	ctx              = context.Background()
	bootstrap, topic string
	value            = make([]byte, recordBytes)
)

func main() {
	loads := map[string]func(time.Duration){"throughput": throughput, "latency": latency, "failover": failover}
	if len(os.Args) != 5 || loads[os.Args[1]] == nil {
		log.Fatal("usage: transaction_load throughput|latency|failover BOOTSTRAP TOPIC SECONDS")
	}
	bootstrap, topic = os.Args[2], os.Args[3]
	seconds, err := strconv.Atoi(os.Args[4])
	check(err)
	duration := time.Duration(seconds) * time.Second
	time.AfterFunc(duration+overtime, func() { log.Fatal("the load has stalled") })
	rand.Read(value)
	loads[os.Args[1]](duration)
}

func throughput(duration time.Duration) {
	var producers []*producer
	for index := range producerCount {
		producers = append(producers, newProducer(index))
	}
	var count atomic.Int64
	var running sync.WaitGroup
	begin := time.Now()
	for _, p := range producers {
		running.Go(func() {
			for time.Since(begin) < duration {
				check(p.write())
				check(p.commit())
				count.Add(1)
			}
		})
	}
	running.Wait()
	fmt.Println("transactions", count.Load())
	fmt.Println("transactions_per_s", float64(count.Load())/time.Since(begin).Seconds())
}

func latency(duration time.Duration) {
	consumer := newClient(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	arrivals := make(chan time.Time, 1)
	go func() {
		received := 0
		for {
			fetches := consumer.PollFetches(ctx)
			check(fetches.Err())
			if received += fetches.NumRecords(); received >= recordCount {
				received -= recordCount
				arrivals <- time.Now()
			}
		}
	}()
	p := newProducer(0)
	<-arrivals
	var timesMs []float64
	for begin := time.Now(); time.Since(begin) < duration; {
		check(p.write())
		committing := time.Now()
		check(p.commit())
		arrived := <-arrivals
		if arrived.Before(committing) {
			log.Fatal("the consumer got a transaction before its commit")
		}
		timesMs = append(timesMs, arrived.Sub(committing).Seconds()*1e3)
	}
	slices.Sort(timesMs)
	fmt.Println("transactions", len(timesMs))
	fmt.Println("p50_ms", timesMs[len(timesMs)/2])
	fmt.Println("p99_ms", timesMs[len(timesMs)*99/100])
}

// The last transaction ends after the deadline, so a pause is never cut short.
func failover(duration time.Duration) {
	p := newProducer(0)
	var longest time.Duration
	count, aborts, isAnnounced := 0, 0, false
	for begin, last := time.Now(), time.Now(); last.Sub(begin) < duration; {
		if !isAnnounced && time.Since(begin) > duration/4 {
			fmt.Println("coordinator", p.coordinator())
			isAnnounced = true
		}
		err := p.write()
		if err == nil {
			err = p.commit()
		}
		if err != nil {
			log.Println(err)
			check(p.client.EndTransaction(ctx, kgo.TryAbort))
			aborts++
			continue
		}
		if isAnnounced {
			longest = max(longest, time.Since(last))
		}
		last = time.Now()
		count++
	}
	fmt.Println("transactions", count)
	fmt.Println("no_commit_ms", longest.Seconds()*1e3)
	fmt.Println("aborts", aborts)
}

func newClient(options ...kgo.Opt) *kgo.Client {
	// Later versions of TxnOffsetCommit need topic ids.
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.TxnOffsetCommit.Int16(), 5)
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.MaxVersions(versions), kgo.MetadataMinAge(backoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }), kgo.RequestRetries(int(overtime/backoff)))...)
	check(err)
	return client
}

// `name` is its transactional id and its group.
type producer struct {
	client *kgo.Client
	name   string
	offset int64
}

// Returns a producer that has committed one transaction, so connections and coordinators are ready.
func newProducer(index int) *producer {
	name := fmt.Sprintf("%s-%d", topic, index)
	p := &producer{name: name, client: newClient(
		kgo.TransactionalID(name), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))}
	check(p.write())
	check(p.commit())
	return p
}

// Begins a transaction, and writes its records and its offset.
func (p *producer) write() error {
	if err := p.client.BeginTransaction(); err != nil {
		return err
	}
	var records []*kgo.Record
	for index := range int32(recordCount) {
		records = append(records, &kgo.Record{Topic: topic, Partition: index % partitionCount, Value: value})
	}
	if err := p.client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	p.offset++
	for {
		if err := p.commitOffset(); !kerr.IsRetriable(err) {
			return err
		}
		time.Sleep(backoff)
	}
}

func (p *producer) commitOffset() (err error) {
	request := kmsg.NewPtrTxnOffsetCommitRequest()
	request.TransactionalID, request.Group = p.name, p.name
	if request.ProducerID, request.ProducerEpoch, err = p.client.ProducerID(ctx); err != nil {
		return err
	}
	partition := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	partition.Offset = p.offset
	request.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{partition}}}
	response, err := request.RequestWith(ctx, p.client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
}

func (p *producer) commit() error { return p.client.EndTransaction(ctx, kgo.TryCommit) }

func (p *producer) coordinator() int32 {
	request := kmsg.NewPtrFindCoordinatorRequest()
	request.CoordinatorType, request.CoordinatorKeys = 1, []string{p.name}
	response, err := request.RequestWith(ctx, p.client)
	check(err)
	check(kerr.ErrorForCode(response.Coordinators[0].ErrorCode))
	return response.Coordinators[0].NodeID
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
