// The load "driven" of the long cases. It runs each line of standard input as a command, and prints one result for each.
//
//	fill COUNT              writes COUNT batches of -batch records to each partition of a single node
//	delete OFFSET           deletes the records below OFFSET in each partition
//	start, stop             starts or stops -producers producers; each sends single records to its own partition
//	await COUNT             waits until each of them has sent COUNT records
//	lap                     ends a lap, and prints its rate and latencies
//	laps FIRST END          prints the same for the laps from FIRST, which counts from 0, to END, which is exclusive
//	read STEP COUNT AGE_MS  reads every STEP-th partition: the last COUNT single records that are at least AGE_MS old
package main

import (
	"bufio"
	"cmp"
	"fmt"
	"log"
	"os"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	fillProducers    = 8
	fillRequestBytes = 1 << 20
	// A history that grew would make garbage collections rarer, and so favour the late laps.
	historyCapacity = 1 << 18
)

func init() { verifiedLoads["driven"] = driven }

type acknowledgement struct{ at, latency time.Duration }

// The history of the single records. Its times count from begin.
type history struct {
	begin     time.Time
	lapBounds []time.Duration
	reads     int
	// The mutex guards partitions. In a topic without other writes, the index within a partition is the offset.
	sync.Mutex
	partitions [][]acknowledgement
}

func driven(time.Duration) {
	sent := &history{begin: time.Now()}
	for range *producerCount {
		sent.partitions = append(sent.partitions, make([]acknowledgement, 0, historyCapacity))
	}
	watchdog.Stop()
	fmt.Println("RESULT")
	for input := bufio.NewScanner(os.Stdin); input.Scan(); watchdog.Stop() {
		watchdog.Reset(5 * overtime)
		var command, result string
		var arguments [3]int
		// Most commands have fewer arguments.
		fmt.Sscan(input.Text(), &command, &arguments[0], &arguments[1], &arguments[2])
		switch command {
		case "fill":
			result = fill(arguments[0])
		case "delete":
			deleteRecords(int64(arguments[0]))
		case "start":
			sent.start()
		case "stop":
			isOver.Store(true)
			running.Wait()
		case "await":
			await(func() bool { return sent.has(arguments[0]) })
		case "lap":
			sent.lapBounds = append(sent.lapBounds, time.Since(sent.begin))
			result = sent.laps(len(sent.lapBounds)-2, len(sent.lapBounds)-1)
		case "laps":
			result = sent.laps(arguments[0], arguments[1])
		case "read":
			result = sent.read(arguments[0], arguments[1], time.Duration(arguments[2])*time.Millisecond)
		default:
			log.Fatal("unknown command: ", input.Text())
		}
		fmt.Println("RESULT", result)
	}
}

func fill(count int) string {
	begin := time.Now()
	var producers sync.WaitGroup
	for partitions := range slices.Chunk(layout.Partitions, (*partitionCount+fillProducers-1)/fillProducers) {
		producers.Go(func() { fillPartitions(partitions, count) })
	}
	producers.Wait()
	batches, elapsed := count**partitionCount, time.Since(begin).Seconds()
	return fmt.Sprintf("batches=%d batches_per_s=%f fill_s=%f", batches, float64(batches)/elapsed, elapsed)
}

// All partitions get the same idempotent batch, which leaves the cores to the broker.
func fillPartitions(partitions []kmsg.MetadataResponseTopicPartition, count int) {
	client := newClient(kgo.ProduceRequestTimeout(overtime))
	defer client.Close()
	var identity *kmsg.InitProducerIDResponse
	retry(func() int16 {
		var err error
		identity, err = kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, client)
		check(err)
		return identity.ErrorCode
	})
	for round := range int32(count) {
		batch := newBatch(identity)
		batch.FirstSequence = round * batch.NumRecords
		encoded := seal(batch.AppendTo(nil))
		for chunk := range slices.Chunk(partitions, max(1, fillRequestBytes/len(encoded))) {
			request := kmsg.NewPtrProduceRequest()
			request.Topics = []kmsg.ProduceRequestTopic{{Topic: topic, TopicID: layout.TopicID}}
			for _, partition := range chunk {
				request.Topics[0].Partitions = append(request.Topics[0].Partitions,
					kmsg.ProduceRequestTopicPartition{Partition: partition.Partition, Records: encoded})
			}
			retry(func() (code int16) {
				response, err := request.RequestWith(ctx, client.Broker(int(chunk[0].Leader)))
				check(err)
				for _, partition := range response.Topics[0].Partitions {
					code = cmp.Or(code, partition.ErrorCode)
				}
				return code
			})
		}
		watchdog.Reset(overtime)
	}
}

func deleteRecords(offset int64) {
	request := kmsg.NewPtrDeleteRecordsRequest()
	request.Topics, request.TimeoutMillis = []kmsg.DeleteRecordsRequestTopic{{Topic: topic}}, int32(overtime.Milliseconds())
	for _, partition := range layout.Partitions {
		request.Topics[0].Partitions = append(request.Topics[0].Partitions,
			kmsg.DeleteRecordsRequestTopicPartition{Partition: partition.Partition, Offset: offset})
	}
	retry(func() (code int16) {
		response, err := request.RequestWith(ctx, admin)
		check(err)
		for _, partition := range response.Topics[0].Partitions {
			code = cmp.Or(code, partition.ErrorCode)
		}
		return code
	})
}

// retry repeats a request while its error code is retriable.
func retry(send func() int16) {
	err := kerr.ErrorForCode(send())
	for ; kerr.IsRetriable(err); err = kerr.ErrorForCode(send()) {
		log.Print("retrying: ", err)
		time.Sleep(backoff)
	}
	check(err)
}

// Lap 0 begins after the lead-in.
func (sent *history) start() {
	isOver.Store(false)
	for partition := range *producerCount {
		starting.Add(1)
		running.Go(func() {
			producer := newClient(kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
			defer producer.Close()
			for started := sync.OnceFunc(starting.Done); !isOver.Load(); started() {
				begin := time.Now()
				check(producer.ProduceSync(ctx, &kgo.Record{Value: value, Partition: int32(partition)}).FirstErr())
				now := time.Now()
				records.Add(1)
				sent.Lock()
				sent.partitions[partition] = append(sent.partitions[partition], acknowledgement{now.Sub(sent.begin), now.Sub(begin)})
				sent.Unlock()
			}
		})
	}
	starting.Wait()
	time.Sleep(*leadIn)
	sent.lapBounds = []time.Duration{time.Since(sent.begin)}
}

// before returns the acknowledgements of a partition before a time.
func (sent *history) before(partition int, end time.Duration) []acknowledgement {
	sent.Lock()
	defer sent.Unlock()
	all := sent.partitions[partition]
	return all[:sort.Search(len(all), func(index int) bool { return all[index].at >= end })]
}

func (sent *history) has(count int) bool {
	sent.Lock()
	defer sent.Unlock()
	return !slices.ContainsFunc(sent.partitions, func(all []acknowledgement) bool { return len(all) < count })
}

func (sent *history) laps(first, end int) string {
	from, to := sent.lapBounds[first], sent.lapBounds[end]
	latencies.ms = nil
	for partition := range *producerCount {
		for _, each := range sent.before(partition, to)[len(sent.before(partition, from)):] {
			latencies.ms = append(latencies.ms, each.latency.Seconds()*1000)
		}
	}
	count := len(latencies.ms)
	return fmt.Sprintf("records=%d records_per_s=%f", count, float64(count)/(to-from).Seconds()) + latencyFigures()
}

// Each read begins at the next partition, so that it does not repeat the previous one.
func (sent *history) read(step, count int, ageMin time.Duration) string {
	now, newest := time.Since(sent.begin), time.Duration(0)
	starts, ends := map[int32]kgo.Offset{}, map[int32]int64{}
	for partition := sent.reads % step; partition < *producerCount; partition += step {
		old := sent.before(partition, now-ageMin)
		if len(old) < count {
			log.Fatalf("expected %d old records in partition %d, found %d", count, partition, len(old))
		}
		starts[int32(partition)], ends[int32(partition)] = kgo.NewOffset().At(int64(len(old)-count)), int64(len(old))
		newest = max(newest, old[len(old)-1].at)
	}
	sent.reads++
	begin, writtenBefore, total := time.Now(), records.Load(), len(starts)*count
	consumer := newClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchMaxWait(100*time.Millisecond))
	defer consumer.Close()
	for left := total; left > 0; {
		fetches := consumer.PollFetches(ctx)
		check(fetches.Err())
		for record := range fetches.RecordsAll() {
			end := ends[record.Partition]
			if record.Offset < end {
				left--
			}
			if record.Offset == end-1 {
				consumer.PauseFetchPartitions(map[string][]int32{topic: {record.Partition}})
			}
		}
	}
	elapsed := time.Since(begin).Seconds()
	return fmt.Sprintf("records=%d records_per_s=%f writes_per_s=%f age_s=%f",
		total, float64(total)/elapsed, float64(records.Load()-writtenBefore)/elapsed, (now - newest).Seconds())
}
