// An empty tag or key is accepted. A wrapper around the Go client sends them if it always calls SetTag and SetKeys.
package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"time"

	rmq "github.com/apache/rocketmq-clients/golang/v5"
	"github.com/apache/rocketmq-clients/golang/v5/credentials"
)

func must(err error) {
	if err != nil {
		fmt.Println("cannot run:", err)
		os.Exit(2)
	}
}

func main() {
	topic := fmt.Sprint("case-", time.Now().UnixMilli())
	must(exec.Command(os.Getenv("PROVISION"), "topic "+topic+" NORMAL 4").Run())
	must(os.Setenv(rmq.ENABLE_CONSOLE_APPENDER, "true"))
	rmq.ResetLogger()
	config := &rmq.Config{Endpoint: os.Args[1], Credentials: &credentials.SessionCredentials{}}
	producer, err := rmq.NewProducer(config, rmq.WithTopics(topic))
	must(err)
	must(producer.Start())
	status := 0
	for _, fields := range [][2]string{{"paid", "k1"}, {"", "k1"}, {"paid", ""}} {
		message := &rmq.Message{Topic: topic, Body: []byte("hello")}
		message.SetTag(fields[0])
		message.SetKeys(fields[1])
		verdict, seen := "ok   ", "accepted"
		if _, err := producer.Send(context.Background(), message); err != nil {
			verdict, seen, status = "WRONG", err.Error(), 1
		}
		fmt.Printf("%s tag %q, key %q: expected accepted, seen %s\n", verdict, fields[0], fields[1], seen)
	}
	os.Exit(status)
}
