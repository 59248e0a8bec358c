// franz-go's consume-transform-produce loop. It takes the arguments of driver.py.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.ConsumeTopics(os.Args[2]), kgo.DefaultProduceTopic(os.Args[3]),
		kgo.ConsumerGroup(os.Args[4]), kgo.TransactionalID(os.Args[5]), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(time.Second), kgo.MetadataMinAge(250*time.Millisecond),
		kgo.Dialer(dial), kgo.FetchMaxWait(500*time.Millisecond), kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)))
	for err == nil {
		err = transact(context.Background(), session)
	}
	if !errors.Is(err, kerr.ProducerFenced) && !errors.Is(err, kerr.InvalidProducerEpoch) {
		log.Fatal(err)
	}
	fmt.Println("fenced")
}

// Reports a refused connection as a timeout, which the client always retries.
// franz-go 1.22.2 gives up a request to a coordinator when two lookups in a row are refused.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	connection, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, network, address)
	if errors.Is(err, syscall.ECONNREFUSED) {
		err = &net.OpError{Op: "dial", Net: network, Err: os.NewSyscallError("connect", syscall.ETIMEDOUT)}
	}
	return connection, err
}

// After an abort the session rewinds by itself.
func transact(ctx context.Context, session *kgo.GroupTransactSession) error {
	fetches := session.PollFetches(ctx)
	fetches.EachError(func(topic string, partition int32, err error) { log.Println(topic, partition, err) })
	var copies []*kgo.Record
	for _, record := range fetches.Records() {
		copies = append(copies, &kgo.Record{Key: record.Key, Value: bytes.ToUpper(record.Value)})
	}
	if len(copies) == 0 {
		return nil
	}
	if err := session.Begin(); err != nil {
		return err
	}
	produceErr := session.ProduceSync(ctx, copies...).FirstErr()
	if produceErr != nil {
		log.Println(produceErr)
	}
	if isOrdered("stall") {
		fmt.Println("stalled")
		for isOrdered("stall") {
			time.Sleep(100 * time.Millisecond)
		}
	}
	abort := produceErr != nil || os.Remove("abort") == nil
	committed, err := session.End(ctx, kgo.TransactionEndTry(!abort))
	if err != nil {
		return err
	}
	if committed {
		fmt.Println("committed")
	} else {
		fmt.Println("aborted")
	}
	return nil
}

func isOrdered(order string) bool {
	_, err := os.Stat(order)
	return err == nil
}
