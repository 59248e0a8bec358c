package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

const (
	batchSize = 4
	// The client compresses bodies of at least this size.
	compressedBodyBytes = 4096
	retryPause          = 50 * time.Millisecond
)

type sendFunc func(messages []*primitive.Message) (*primitive.SendResult, error)

// Sends synchronously, and retries a request until it is acknowledged.
func send(nameServers primitive.NamesrvAddr, kind string, count, rate int) {
	sendOnce, perRequest := startProducer(nameServers, kind), 1
	if kind == "batch" {
		perRequest = batchSize
	}
	print("ready")
	start := time.Now()
	for first := 0; first < count; first += perRequest {
		time.Sleep(time.Until(start.Add(time.Duration(first) * time.Second / time.Duration(rate))))
		var messages []*primitive.Message
		for number := first; number < min(first+perRequest, count); number++ {
			messages = append(messages, newMessage(kind, number))
		}
		firstAttemptMs := nowMs()
		for !isAcknowledged(sendOnce, messages) {
			time.Sleep(retryPause)
		}
		for _, message := range messages {
			print("sent", string(message.Body), message.GetKeys(), message.GetTags(), nowMs(), firstAttemptMs)
		}
	}
}

func isAcknowledged(sendOnce sendFunc, messages []*primitive.Message) bool {
	result, err := sendOnce(messages)
	if err == nil && result.Status == primitive.SendOK {
		return true
	}
	fmt.Fprintln(os.Stderr, "message", numberOf(messages[0].Body), "is not acknowledged:", err)
	print("failed", string(messages[0].Body))
	return false
}

func newMessage(kind string, number int) *primitive.Message {
	body, key := fmt.Sprint(kind, "-", number), fmt.Sprint("key-", number%16)
	if kind == "compressed" {
		body = fmt.Sprint(kind, "-", strings.Repeat("x", compressedBodyBytes), "-", number)
	}
	message := primitive.NewMessage("go-"+kind, []byte(body)).WithKeys([]string{key}).WithTag(fmt.Sprint("tag-", number%3))
	if kind == "orderly" {
		message.WithShardingKey(key)
	}
	return message
}

// Each process has one producer, because only the first client of a process receives transaction checks.
func startProducer(nameServers primitive.NamesrvAddr, kind string) sendFunc {
	options := []producer.Option{producer.WithNameServer(nameServers), producer.WithGroupName("go-producer-" + kind)}
	switch kind {
	case "orderly":
		options = append(options, producer.WithQueueSelector(producer.NewHashQueueSelector()))
	case "transaction":
		client, err := rocketmq.NewTransactionProducer(transactions{}, options...)
		check(err)
		check(client.Start())
		return func(messages []*primitive.Message) (*primitive.SendResult, error) {
			result, err := client.SendMessageInTransaction(context.Background(), messages[0])
			if err != nil {
				return nil, err
			}
			return result.SendResult, nil
		}
	}
	client, err := rocketmq.NewProducer(options...)
	check(err)
	check(client.Start())
	return func(messages []*primitive.Message) (*primitive.SendResult, error) {
		return client.SendSync(context.Background(), messages...)
	}
}

// Commits the even numbers and rolls back the odd ones. Two of every four are left to the transaction check.
type transactions struct{}

func (transactions) ExecuteLocalTransaction(message *primitive.Message) primitive.LocalTransactionState {
	if number := numberOf(message.Body); number%4 < 2 {
		return outcome(number)
	}
	return primitive.UnknowState
}

func (transactions) CheckLocalTransaction(message *primitive.MessageExt) primitive.LocalTransactionState {
	print("checked", string(message.Body))
	return outcome(numberOf(message.Body))
}

func outcome(number int) primitive.LocalTransactionState {
	if number%2 == 0 {
		return primitive.CommitMessageState
	}
	return primitive.RollbackMessageState
}
