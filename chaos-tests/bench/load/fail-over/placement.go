// placement ADDRESSES NODE PREFIX prints two topics of one partition that NODE leads, and three groups that it coordinates.
//
// It first waits until all replicas are in sync, and it creates the topics. The output stays the same until a leader changes.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var ctx = context.Background()

func main() {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))
	if err != nil {
		log.Fatal(err)
	}
	retry(func() error { return checkInSync(client) })
	// After an earlier fault, a Kafka broker leads nothing for up to five minutes.
	retry(func() error {
		_, err := kmsg.NewPtrElectLeadersRequest().RequestWith(ctx, client)
		return err
	})
	printNames(client, 2, leader)
	printNames(client, 3, coordinator)
}

func printNames(client *kgo.Client, count int, locate func(*kgo.Client, string) (int32, error)) {
	for index := 0; count > 0; index++ {
		if index == 100 {
			log.Fatalf("node %s has too few of %d topics or groups", os.Args[2], index)
		}
		name := fmt.Sprintf("%s-%d", os.Args[3], index)
		retry(func() error {
			node, err := locate(client, name)
			if err == nil && fmt.Sprint(node) == os.Args[2] {
				fmt.Println(name)
				count--
			}
			return err
		})
	}
}

// A broker that was cut off has stale metadata, so every broker must agree.
func checkInSync(client *kgo.Client) error {
	for _, broker := range client.SeedBrokers() {
		metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, broker)
		if err != nil {
			return err
		}
		for _, topic := range metadata.Topics {
			for _, partition := range topic.Partitions {
				if len(partition.ISR) < len(partition.Replicas) {
					return fmt.Errorf("a replica of %s is not in sync", *topic.Topic)
				}
			}
		}
	}
	return nil
}

func leader(client *kgo.Client, topic string) (int32, error) {
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: 1, ReplicationFactor: 3}}
	created, err := create.RequestWith(ctx, client)
	if err != nil {
		return 0, err
	}
	request := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	metadata, err := request.RequestWith(ctx, client)
	if err != nil {
		return 0, err
	}
	partitions := metadata.Topics[0].Partitions
	if len(partitions) == 0 {
		return 0, errors.Join(fmt.Errorf("%s has no partition", topic), kerr.ErrorForCode(created.Topics[0].ErrorCode))
	}
	return partitions[0].Leader, kerr.ErrorForCode(partitions[0].ErrorCode)
}

func coordinator(client *kgo.Client, group string) (int32, error) {
	request := kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{group}}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return 0, err
	}
	return response.Coordinators[0].NodeID, kerr.ErrorForCode(response.Coordinators[0].ErrorCode)
}

func retry(attempt func() error) {
	deadline := time.Now().Add(3 * time.Minute)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(deadline) {
			log.Fatal(err)
		}
		time.Sleep(300 * time.Millisecond)
	}
}
