package main

import (
	"context"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

// Starts a push consumer. With the type `retry`, it fails the first delivery of every message.
func receive(nameServers primitive.NamesrvAddr, kind string) {
	client, err := rocketmq.NewPushConsumer(consumer.WithNameServer(nameServers), consumer.WithGroupName("go-"+kind),
		consumer.WithConsumerOrder(kind == "orderly"))
	check(err)
	topic := "go-" + kind
	if kind == "kafka" {
		topic = kind
	}
	listener := func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, message := range messages {
			if kind == "retry" && message.ReconsumeTimes == 0 {
				return consumer.ConsumeRetryLater, nil
			}
			print("received", string(message.Body), message.GetKeys(), message.GetTags(), nowMs())
		}
		return consumer.ConsumeSuccess, nil
	}
	check(client.Subscribe(topic, consumer.MessageSelector{}, listener))
	check(client.Start())
	print("ready")
}
