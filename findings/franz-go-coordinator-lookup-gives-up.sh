#!/usr/bin/env bash
# franz-go 1.22.2 with Kafka 4.4.0, one of three brokers killed: a request to a coordinator sometimes returns the dial error within
# seconds, although it may retry for a minute. The client gives up when its FindCoordinator reaches no broker and the next one fails too.
# Offset commits and EndTxn take the same path. Output seen:
#   some requests reached their coordinator: true
#   some requests returned "connection refused" within 10 s: true
# Needs Java 17, Maven and Go.
set -euo pipefail
kafka=$(cd "$(dirname "$0")" && pwd)/../chaos-tests/peers/kafka/kafka.sh
dir=$(mktemp -d)
export PEERS_DIR=$dir KAFKA_BASE_PORT=${KAFKA_BASE_PORT:-19792}
trap '"$kafka" stop > /dev/null; rm -rf "$dir"' EXIT
mkdir "$dir/probe" && cd "$dir/probe"
cat > main.go << 'GO'
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func heartbeat(client *kgo.Client, group int) error {
	_, err := client.Request(context.Background(), &kmsg.HeartbeatRequest{Group: fmt.Sprint("group-", group), MemberID: "member"})
	return err
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	var clients []*kgo.Client
	for range 60 {
		client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.RetryTimeout(time.Minute))
		check(err)
		check(heartbeat(client, 0))
		clients = append(clients, client)
	}
	check(exec.Command("sh", "-c", "kill -9 "+os.Args[2]).Run())
	time.Sleep(time.Second)
	var served, failed atomic.Int32
	var running sync.WaitGroup
	for _, client := range clients {
		running.Go(func() {
			for group := 1; group <= 12; group++ {
				start := time.Now()
				if err := heartbeat(client, group); err == nil {
					served.Add(1)
				} else if errors.Is(err, syscall.ECONNREFUSED) && time.Since(start) < 10*time.Second {
					failed.Add(1)
				}
			}
		})
	}
	running.Wait()
	log.Println(served.Load(), "served,", failed.Load(), "failed")
	fmt.Println("some requests reached their coordinator:", served.Load() > 0)
	fmt.Println(`some requests returned "connection refused" within 10 s:`, failed.Load() > 0)
}
GO
{ go mod init probe && go get github.com/twmb/franz-go/pkg/kgo@v1.22.2 && go build -mod=mod; } >&2
"$kafka" start 3 > /dev/null
./probe "$("$kafka" bootstrap)" "$("$kafka" pids | awk '$1 == "node-1" { print $2 }')" | tee seen
[ "$(grep -c ': true$' seen)" = 2 ]
