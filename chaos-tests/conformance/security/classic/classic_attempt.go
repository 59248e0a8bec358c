// An attempt with RocketMQ's classic Go client, whose release has no TLS. It takes the arguments of clients.py. The push consumer fails
// the message, and must get it again from the retry topic.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

var outcome = make(chan error)

func main() {
	key := primitive.Credentials{AccessKey: os.Args[3], SecretKey: os.Args[4]}
	if err := attempt(strings.Split(os.Args[1], ";"), key, os.Args[5], os.Args[6]); err != nil {
		fmt.Println(err)
	} else {
		fmt.Println("ok")
	}
}

func attempt(nameServers []string, key primitive.Credentials, topic, name string) error {
	rlog.SetLogger(refusals{group: name})
	sender, err := rocketmq.NewProducer(producer.WithNameServer(nameServers), producer.WithCredentials(key))
	if err != nil {
		return err
	}
	if err := sender.Start(); err != nil {
		return err
	}
	if _, err := sender.SendSync(context.Background(), primitive.NewMessage(topic, []byte(name))); err != nil {
		return err
	}

	receiver, err := rocketmq.NewPushConsumer(consumer.WithNameServer(nameServers), consumer.WithCredentials(key),
		consumer.WithGroupName(name), consumer.WithInstance(name), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	if err != nil {
		return err
	}
	listener := func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		if string(messages[0].Body) != name {
			return consumer.ConsumeSuccess, nil
		}
		if messages[0].GetProperty(primitive.PropertyRetryTopic) == "" {
			concurrently, _ := primitive.GetConcurrentlyCtx(ctx)
			concurrently.DelayLevelWhenNextConsume = 1
			return consumer.ConsumeRetryLater, nil
		}
		outcome <- nil
		return consumer.ConsumeSuccess, nil
	}
	if err := errors.Join(receiver.Subscribe(topic, consumer.MessageSelector{}, listener), receiver.Start()); err != nil {
		return err
	}
	select {
	case err := <-outcome:
		return err
	case <-time.After(time.Minute):
		return errors.New("timed out")
	}
}

// A push consumer only logs a rejection. If the rejection names the group, this logger reports it as the outcome.
type refusals struct{ group string }

func (r refusals) Warning(message string, fields map[string]any) {
	if text := fmt.Sprint(message, " ", fields); strings.Contains(text, "lacks") && strings.Contains(text, r.group) {
		go func() { outcome <- errors.New(text) }()
	}
}

func (r refusals) Error(message string, fields map[string]any) { r.Warning(message, fields) }
func (r refusals) Fatal(message string, fields map[string]any) { r.Warning(message, fields) }
func (refusals) Debug(string, map[string]any)                  {}
func (refusals) Info(string, map[string]any)                   {}
func (refusals) Level(string)                                  {}
func (refusals) OutputPath(string) error                       { return nil }
