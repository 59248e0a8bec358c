#!/usr/bin/env bash
# franz-go 1.22.2: when its leader stops, a producer requests Metadata once. If that response still names the old leader, the next
# request comes only after MetadataMinAge (5 s by default), however soon a new leader exists. Refused connections do not shorten the wait.
# Two scripted brokers serve one partition. The leader stops, and the other broker names it in 0 or 1 more responses.
# The output seen is $expected below. Needs Go.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go << 'GO'
package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func serve(connection net.Conn, metadata func() kmsg.Response) {
	wire := binary.BigEndian
	for size := uint32(0); binary.Read(connection, wire, &size) == nil; {
		request := make([]byte, size)
		must(io.ReadFull(connection, request))
		var response kmsg.Response
		switch kmsg.Key(wire.Uint16(request)) {
		case kmsg.ApiVersions:
			response = &kmsg.ApiVersionsResponse{ApiKeys: []kmsg.ApiVersionsResponseApiKey{
				{ApiKey: 0, MaxVersion: 7}, {ApiKey: 3, MaxVersion: 7}, {ApiKey: 18, MaxVersion: 4}, {ApiKey: 22, MaxVersion: 1}}}
		case kmsg.Metadata:
			response = metadata()
		case kmsg.InitProducerID:
			response = &kmsg.InitProducerIDResponse{ProducerID: 1}
		case kmsg.Produce:
			response = &kmsg.ProduceResponse{Topics: []kmsg.ProduceResponseTopic{
				{Topic: "orders", Partitions: []kmsg.ProduceResponseTopicPartition{{}}}}}
		}
		response.SetVersion(int16(wire.Uint16(request[2:])))
		frame := response.AppendTo(request[4:8:8])
		connection.Write(append(wire.AppendUint32(nil, uint32(len(frame))), frame...))
	}
}

func probe(name string, stale int32, options ...kgo.Opt) {
	oldLeader, stop := context.WithCancel(context.Background())
	var brokers []kmsg.MetadataResponseBroker
	var requests atomic.Int32
	metadata := func() kmsg.Response {
		partition := kmsg.MetadataResponseTopicPartition{Replicas: []int32{0, 1}, ISR: []int32{0, 1}}
		if oldLeader.Err() != nil && requests.Add(1) > stale {
			partition.Leader, partition.LeaderEpoch = 1, 1
		}
		return &kmsg.MetadataResponse{Brokers: brokers, Topics: []kmsg.MetadataResponseTopic{
			{Topic: kmsg.StringPtr("orders"), Partitions: []kmsg.MetadataResponseTopicPartition{partition}}}}
	}
	for id, life := range []context.Context{oldLeader, context.Background()} {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		context.AfterFunc(life, func() { listener.Close() })
		port := int32(listener.Addr().(*net.TCPAddr).Port)
		brokers = append(brokers, kmsg.MetadataResponseBroker{NodeID: int32(id), Host: "127.0.0.1", Port: port})
		go func() {
			for connection, err := listener.Accept(); err == nil; connection, err = listener.Accept() {
				accepted := connection
				context.AfterFunc(life, func() { accepted.Close() })
				go serve(accepted, metadata)
			}
		}()
	}
	client := must(kgo.NewClient(append(options, kgo.SeedBrokers(fmt.Sprint("127.0.0.1:", brokers[1].Port)))...))
	defer client.Close()
	produce := func() { must(client.ProduceSync(context.Background(), &kgo.Record{Topic: "orders"}).First()) }
	produce()
	time.Sleep(6 * time.Second) // The first response is now older than MetadataMinAge.
	stop()
	time.Sleep(200 * time.Millisecond)
	start := time.Now()
	produce()
	took := time.Since(start)
	log.Println(took)
	fmt.Printf("%s, %d stale: %d Metadata, delivery takes over 5 s: %t\n", name, stale, requests.Load(), took > 5*time.Second)
}

func main() {
	probe("default", 0)
	probe("default", 1)
	probe("MetadataMinAge 1 s", 1, kgo.MetadataMinAge(time.Second))
}
GO
{ go mod init probe && go get github.com/twmb/franz-go/pkg/kgo@v1.22.2 && go build -mod=mod; } >&2
timeout 90 ./probe | tee seen
expected="default, 0 stale: 1 Metadata, delivery takes over 5 s: false
default, 1 stale: 2 Metadata, delivery takes over 5 s: true
MetadataMinAge 1 s, 1 stale: 2 Metadata, delivery takes over 5 s: false"
diff seen - <<< "$expected"
