// The NATS load of `cargo xtask bench`: nats_load [FLAGS] calls. Its flags and output are those of ../kafka/load.go.
//
// Each producer publishes 1 KiB to a stream with three replicas, and waits for the acknowledgement. Producers connect to the stream's
// leader, as Kafka's do.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	leadIn       = time.Second
	subjectCount = 8
	settleLimit  = time.Minute
)

var (
	bootstrap     = flag.String("bootstrap", "", "the output of nats.sh bootstrap")
	seconds       = flag.Int("seconds", 4, "the duration of the measurement")
	producerCount = flag.Int("producers", 1, "the number of producers")

	ctx    = context.Background()
	stream = fmt.Sprint("bench-", time.Now().UnixNano())
)

func main() {
	flag.Parse()
	if flag.Arg(0) != "calls" {
		log.Fatal("usage: nats_load [FLAGS] calls")
	}
	nodes, value := strings.Split(*bootstrap, ","), make([]byte, 1024)
	rand.Read(value)
	admin := connect(nodes[0])
	leader := createStream(admin, len(nodes))
	var producers []jetstream.JetStream
	for range *producerCount {
		producers = append(producers, connect(nodes[leader]))
	}
	begin := time.Now().Add(leadIn)
	end := begin.Add(time.Duration(*seconds) * time.Second)
	latenciesMs := make([][]float64, len(producers))
	var running sync.WaitGroup
	for index, producer := range producers {
		subject := fmt.Sprint(stream, ".", index%subjectCount)
		running.Go(func() {
			for sent := time.Now(); sent.Before(end); sent = time.Now() {
				_, err := producer.Publish(ctx, subject, value)
				check(err)
				if now := time.Now(); now.After(begin) {
					latenciesMs[index] = append(latenciesMs[index], now.Sub(sent).Seconds()*1000)
				}
			}
		})
	}
	time.Sleep(time.Until(begin))
	fmt.Println("measuring")
	running.Wait()
	elapsed, ms := time.Since(begin).Seconds(), slices.Concat(latenciesMs...)
	slices.Sort(ms)
	fmt.Printf("RESULT records=%d records_per_s=%f p50_ms=%f p99_ms=%f max_ms=%f\n",
		len(ms), float64(len(ms))/elapsed, ms[len(ms)/2], ms[len(ms)*99/100], ms[len(ms)-1])
	io.Copy(io.Discard, os.Stdin)
	check(admin.DeleteStream(ctx, stream))
}

// createStream returns the id of the stream's leader. A new cluster rejects or ignores the request until all nodes have joined.
func createStream(admin jetstream.JetStream, replicas int) int {
	config := jetstream.StreamConfig{Name: stream, Subjects: []string{stream + ".*"}, Replicas: replicas}
	for begin := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		limited, cancel := context.WithTimeout(ctx, 2*time.Second)
		created, err := admin.CreateStream(limited, config)
		cancel()
		if err == nil {
			var leader int
			if leader, err = strconv.Atoi(created.CachedInfo().Cluster.Leader); err == nil {
				return leader
			}
		}
		if time.Since(begin) > settleLimit {
			log.Fatal("cannot create a stream with a leader: ", err)
		}
	}
}

func connect(address string) jetstream.JetStream {
	connection, err := nats.Connect(address)
	check(err)
	client, err := jetstream.New(connection)
	check(err)
	return client
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
