// The retention time of OffsetCommit (up to version 4) replaces the broker's. kafka-go sends ReaderConfig.RetentionTime there.
// A group that requests 30 days keeps its offset after another group's offset has expired. Based on kafka-go #393 and redpanda #2904.
package main

import (
	"context"
	"os"
	"time"

	"github.com/segmentio/kafka-go"
)

func main() {
	ctx := context.Background()
	topic, conn := create("kept", "-1")
	must(conn.WriteMessages(kafka.Message{Value: []byte("event")}))
	consume := func(group string, retention time.Duration) {
		reader := kafka.NewReader(kafka.ReaderConfig{Brokers: os.Args[1:2], Topic: topic, GroupID: group, RetentionTime: retention, MaxWait: time.Second})
		must(reader.ReadMessage(ctx))
		must(0, reader.Close())
	}
	client := kafka.Client{Addr: kafka.TCP(os.Args[1])}
	committed := func(group string) int64 {
		request := kafka.OffsetFetchRequest{GroupID: group, Topics: map[string][]int{topic: {0}}}
		return must(client.OffsetFetch(ctx, &request)).Topics[topic][0].CommittedOffset
	}
	consume(topic+"-long", 30*24*time.Hour)
	consume(topic+"-plain", 0)
	check("offset of the plain group at first", int64(1), committed(topic+"-plain"))
	for n := 0; n < 120 && committed(topic+"-plain") >= 0; n++ {
		time.Sleep(time.Second)
	}
	check("offset of the plain group after the broker's time", int64(-1), committed(topic+"-plain"))
	check("offset of the group that asked for 30 days", int64(1), committed(topic+"-long"))
	finish()
}
