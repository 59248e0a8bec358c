// The probe on franz-go. install.py describes its arguments and output.
//
// The further role `eager` is a producer that hardly backs off. It shows when the new leader serves, and it feeds the consumers.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	addresses, producersTopic, consumersTopic := os.Args[1], os.Args[2], os.Args[3]
	pause, err := time.ParseDuration(os.Args[4] + "ms")
	check(err)
	for index, role := range os.Args[5:] {
		options := []kgo.Opt{kgo.SeedBrokers(strings.Split(addresses, ",")...)}
		if strings.HasSuffix(role, "_tuned") {
			options = append(options, limits(time.Second, 100*time.Millisecond)...)
		}
		switch {
		case role == "eager":
			options = append(options, limits(200*time.Millisecond, 10*time.Millisecond)...)
			go produce(index, consumersTopic, pause, append(options, kgo.ProducerLinger(0)))
		case strings.HasPrefix(role, "producer"):
			go produce(index, producersTopic, pause, options)
		case strings.HasPrefix(role, "member="):
			go consumeInGroup(index, consumersTopic, strings.TrimPrefix(role, "member="), options)
		default:
			go consume(index, consumersTopic, options)
		}
	}
	io.Copy(io.Discard, os.Stdin)
}

func limits(timeout, backoff time.Duration) []kgo.Opt {
	return []kgo.Opt{
		kgo.ProduceRequestTimeout(timeout),
		kgo.FetchMaxWait(timeout),
		kgo.RequestTimeoutOverhead(timeout),
		kgo.DialTimeout(timeout),
		kgo.MetadataMinAge(backoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
	}
}

func produce(index int, topic string, pause time.Duration, options []kgo.Opt) {
	client, err := kgo.NewClient(options...)
	check(err)
	for ; ; time.Sleep(pause) {
		if client.ProduceSync(context.Background(), &kgo.Record{Topic: topic, Value: []byte("probe")}).FirstErr() == nil {
			fmt.Println(index)
		} else {
			fmt.Println(index, "failed")
		}
	}
}

func consume(index int, topic string, options []kgo.Opt) {
	client, err := kgo.NewClient(append(options, kgo.ConsumeTopics(topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))...)
	check(err)
	for {
		if client.PollFetches(context.Background()).NumRecords() > 0 {
			fmt.Println(index)
		}
	}
}

func consumeInGroup(index int, topic, group string, options []kgo.Opt) {
	client, err := kgo.NewClient(append(options, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group))...)
	check(err)
	for {
		records := client.PollFetches(context.Background()).Records()
		if len(records) > 0 && client.CommitRecords(context.Background(), records...) == nil {
			fmt.Println(index)
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
