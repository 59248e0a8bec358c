// The load share: share groups drain a backlog of large batches, one group after the other, until -seconds have passed.
// The first group is the lead-in. A record counts when it is accepted.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	consumerCount = flag.Int("consumers", 16, "the number of consumers")
	pollRecords   = flag.Int("poll", 500, "the records that a share consumer asks for; the default is that of Java and franz-go")
	releaseStep   = flag.Int64("release", 0, "share consumers release one in so many records once; 0 releases none")
)

func init() { verifiedLoads["share"] = share }

type shareGroup struct {
	name      string
	consumers []*kgo.Client
	// How often each record was delivered, in the order of largeBatches.
	deliveries []atomic.Int32
	accepted   atomic.Int64
}

func share(duration time.Duration) {
	if *backlogRecords == 0 || duration == 0 {
		log.Fatal("the load share needs -records and -seconds above 0")
	}
	// A group takes seconds to form, so all form in advance. A group that does not poll only sends heartbeats.
	var groups []*shareGroup
	for index := range 1 + *seconds {
		groups = append(groups, newShareGroup(fmt.Sprint(topic, "-", index)))
	}
	largeBatches(*backlogRecords)
	// Kafka's writeback must not run beside the reads.
	syscall.Sync()
	for _, group := range groups {
		await(group.hasFormed)
	}
	groups[0].drain()

	fmt.Println("measuring")
	begin, drained, polls := time.Now(), 1, int64(0)
	for ; drained < len(groups) && time.Since(begin) < duration; drained++ {
		polls += groups[drained].drain()
	}
	count := float64((drained - 1) * *backlogRecords)
	fmt.Printf("RESULT records=%.0f records_per_s=%f records_per_poll=%f\n", count, count/time.Since(begin).Seconds(), count/float64(polls))

	awaitEndOfInput()
	for _, group := range groups[:drained] {
		for _, consumer := range group.consumers {
			check(consumer.FlushAcks(ctx))
		}
		await(group.hasNoLag)
	}
	for _, group := range groups {
		for _, consumer := range group.consumers {
			running.Go(consumer.Close)
		}
	}
	running.Wait()
}

func newShareGroup(name string) *shareGroup {
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: name,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: new("earliest")}}}}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	check(kerr.ErrorForCode(response.Resources[0].ErrorCode))
	group := &shareGroup{name: name, deliveries: make([]atomic.Int32, *backlogRecords)}
	for range *consumerCount {
		// As in the Java client, a poll sends one fetch with the acknowledgements of the previous poll, and waits for 500 ms at most.
		// A prefetch could wait at the limit of record locks, and hold back the acknowledgements that would lift it.
		group.consumers = append(group.consumers, newClient(kgo.ShareGroup(name), kgo.ConsumeTopics(topic),
			kgo.MaxConcurrentFetches(0), kgo.FetchMaxWait(500*time.Millisecond), kgo.ShareMaxRecords(int32(*pollRecords)),
			kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { check(results.Error()) })))
	}
	return group
}

// hasFormed reports whether every consumer has its final assignment.
func (group *shareGroup) hasFormed() bool {
	request := kmsg.NewPtrShareGroupDescribeRequest()
	request.GroupIDs = []string{group.name}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	described := response.Groups[0]
	isBehind := func(member kmsg.ShareGroupDescribeResponseGroupMember) bool {
		return member.MemberEpoch != described.GroupEpoch || len(member.Assignment.TopicPartitions) == 0
	}
	return len(described.Members) == *consumerCount && !slices.ContainsFunc(described.Members, isBehind)
}

// drain returns the number of polls, when every record has had its last delivery.
func (group *shareGroup) drain() int64 {
	watchdog.Reset(overtime)
	unfinished, finish := context.WithCancel(ctx)
	defer finish()
	var polling sync.WaitGroup
	var polls atomic.Int64
	for _, consumer := range group.consumers {
		polling.Go(func() {
			for fetches := consumer.PollFetches(unfinished); unfinished.Err() == nil; fetches = consumer.PollFetches(unfinished) {
				check(fetches.Err())
				polls.Add(1)
				if group.accepted.Add(group.acknowledge(consumer, fetches)) == int64(*backlogRecords) {
					finish()
				}
			}
		})
	}
	polling.Wait()
	return polls.Load()
}

// acknowledge verifies the records of a poll, and returns how many it has accepted.
func (group *shareGroup) acknowledge(consumer *kgo.Client, fetches kgo.Fetches) (accepted int64) {
	for record := range fetches.RecordsAll() {
		delivery, planned := group.deliveries[int(record.Offset)**partitionCount+int(record.Partition)].Add(1), int32(1)
		if *releaseStep > 0 && record.Offset%*releaseStep == 0 {
			planned = 2
		}
		if isIntact := bytes.Equal(record.Value, value); !isIntact || delivery > planned || delivery != record.DeliveryCount() {
			log.Fatalf("partition %d, offset %d: delivery %d of %d has the delivery count %d; its value is intact: %t",
				record.Partition, record.Offset, delivery, planned, record.DeliveryCount(), isIntact)
		}
		if delivery < planned {
			record.Ack(kgo.AckRelease)
		} else {
			accepted++
		}
	}
	consumer.MarkAcks(kgo.AckAccept)
	return accepted
}

// hasNoLag reports whether the brokers have recorded all acknowledgements.
func (group *shareGroup) hasNoLag() bool {
	request := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	request.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group.name}}
	response, err := request.RequestWith(ctx, admin)
	check(err)
	check(kerr.ErrorForCode(response.Groups[0].ErrorCode))
	finished := 0
	for _, partition := range response.Groups[0].Topics[0].Partitions {
		if partition.ErrorCode == 0 && partition.Lag == 0 {
			finished++
		}
	}
	return finished == *partitionCount
}
