// Look-ups by time, retention and the limit for future timestamps use the records' timestamps, not the batch header.
// kafka-go's Conn writes the last record's timestamp into the header. Based on redpanda #25200 and #27529, and kafkajs #187.
package main

import (
	"time"

	"github.com/segmentio/kafka-go"
)

func at(times ...time.Time) (batch []kafka.Message) {
	for _, t := range times {
		batch = append(batch, kafka.Message{Value: []byte("event"), Time: t})
	}
	return batch
}

func main() {
	now, day := time.Now(), 24*time.Hour

	_, conn := create("lookup", "-1")
	must(conn.WriteMessages(at(now.Add(-time.Minute), now.Add(-time.Hour))...))
	must(conn.WriteMessages(at(now)...))
	check("first offset of the last ten minutes", int64(0), must(conn.ReadOffset(now.Add(-10*time.Minute))))

	_, conn = create("future", "-1")
	_, err := conn.WriteMessages(at(now.Add(2*day), now)...)
	check("a record of two days ahead is rejected", true, err != nil)

	// The topic retains a week, and has three current records and an old one. Another topic shows that retention has run.
	_, conn = create("straggler", "604800000")
	_, old := create("old", "604800000")
	must(conn.WriteMessages(at(now, now, now, now.Add(-8*day))...))
	must(old.WriteMessages(at(now.Add(-8 * day))...))
	for n := 0; n < 60 && must(old.ReadFirstOffset()) == 0; n++ {
		time.Sleep(time.Second)
	}
	time.Sleep(5 * time.Second)
	check("log start where all is old", int64(1), must(old.ReadFirstOffset()))
	check("log start where the first three are of today", int64(0), must(conn.ReadFirstOffset()))
	finish()
}
