// Helpers for the Kafka cases in Go. Each case takes HOST:PORT, uses kafka-go, and is built from its own file and this one.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/segmentio/kafka-go"
)

var failed bool

func must[T any](value T, err error) T {
	if err != nil {
		fmt.Println("cannot run:", err)
		os.Exit(2)
	}
	return value
}

func check(what string, expected, seen any) {
	mark := "ok   "
	if expected != seen {
		mark, failed = "WRONG", true
	}
	fmt.Printf("%s %s: expected %v, seen %v\n", mark, what, expected, seen)
}

func create(name, retentionMs string) (string, *kafka.Conn) {
	name = fmt.Sprint(name, "-", time.Now().UnixMilli())
	config := []kafka.ConfigEntry{{ConfigName: "retention.ms", ConfigValue: retentionMs}}
	topic := kafka.TopicConfig{Topic: name, NumPartitions: 1, ReplicationFactor: 1, ConfigEntries: config}
	must(0, must(kafka.Dial("tcp", os.Args[1])).CreateTopics(topic))
	time.Sleep(2 * time.Second)
	return name, must(kafka.DialLeader(context.Background(), "tcp", os.Args[1], name, 0))
}

func finish() {
	if failed {
		os.Exit(1)
	}
}
