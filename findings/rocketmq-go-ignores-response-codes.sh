#!/usr/bin/env bash
# rocketmq-client-go 2.1.2: the push consumer does not read the code of two responses, so an error does more harm than a timeout.
# - CONSUMER_SEND_MSG_BACK (request 36): an error counts as a success. The consumer commits past the message that its listener
#   failed, although the broker stored no retry. After a timeout, the consumer keeps the message and delivers it again.
# - GET_CONSUMER_LIST_BY_GROUP (request 38): an error counts as an empty group, and the consumer releases its queues until a later
#   rebalance succeeds. After a timeout, it keeps them.
# The scripted broker has one queue with one message. The output seen is $expected below. Needs Go.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go << 'GO'
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

type header struct {
	Code      int               `json:"code"`
	Language  string            `json:"language"`
	Opaque    int               `json:"opaque"`
	Flag      int               `json:"flag"`
	Remark    string            `json:"remark"`
	ExtFields map[string]string `json:"extFields"`
}

var (
	order               = binary.BigEndian
	failing             = must(strconv.Atoi(os.Args[1])) // The request that gets the response below.
	answer              = os.Args[2]
	clientID, committed atomic.Value
	pulls, deliveries   atomic.Int32
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func send(connection net.Conn, head header, body []byte) {
	head.Language = "JAVA"
	text := must(json.Marshal(head))
	frame := order.AppendUint32(order.AppendUint32(nil, uint32(4+len(text)+len(body))), uint32(len(text)))
	connection.Write(append(append(frame, text...), body...))
}

// The stored form of the message at offset 0: 84 bytes of fixed fields, the body, the topic and no properties.
func message() []byte {
	stored := append(make([]byte, 84), "\x00\x00\x00\x02hi\x06orders\x00\x00"...)
	order.PutUint32(stored, uint32(len(stored)))
	order.PutUint32(stored[4:], 0xdaa320a7)
	order.PutUint32(stored[8:], crc32.ChecksumIEEE([]byte("hi"))&0x7fffffff)
	return stored
}

// Simulates the name server and the broker.
func serve(connection net.Conn) {
	for size := uint32(0); binary.Read(connection, order, &size) == nil; {
		frame := make([]byte, size)
		must(io.ReadFull(connection, frame))
		end := 4 + order.Uint32(frame)
		var request header
		must(0, json.Unmarshal(frame[4:end], &request))
		response, body := header{Opaque: request.Opaque, Flag: 1}, []byte(nil)
		// Nothing fails before the consumer has its queue.
		switch code := request.Code; {
		case code == failing && pulls.Load() > 0 && answer == "no response":
			continue
		case code == failing && pulls.Load() > 0 && answer == "SYSTEM_ERROR":
			response.Code, response.Remark = 1, "try again later"
		case code == 105 && request.ExtFields["topic"] != "orders":
			response.Code, response.Remark = 17, "no such topic"
		case code == 105:
			body = fmt.Appendf(nil, `{"brokerDatas":[{"cluster":"c","brokerName":"b","brokerAddrs":{"0":"%s"}}],
				"queueDatas":[{"brokerName":"b","perm":6,"readQueueNums":1,"writeQueueNums":1}]}`, connection.LocalAddr())
		case code == 34: // A heartbeat.
			var heartbeat struct{ ClientID string }
			must(0, json.Unmarshal(frame[end:], &heartbeat))
			clientID.Store(heartbeat.ClientID)
		case code == 38:
			body = fmt.Appendf(nil, `{"consumerIdList":[%q]}`, clientID.Load())
		case code == 14: // The offset of the group.
			response.ExtFields = map[string]string{"offset": "0"}
		case code == 15: // An offset commit, which expects no response.
			committed.Store(request.ExtFields["commitOffset"])
			continue
		case code == 11: // A pull.
			response.ExtFields = map[string]string{"nextBeginOffset": "1", "minOffset": "0", "maxOffset": "1", "suggestWhichBrokerId": "0"}
			if request.ExtFields["queueOffset"] == "0" {
				body = message()
			} else {
				response.Code = 19
			}
			if pulls.Add(1) == 5 && failing == 38 { // A one-way notification that starts a rebalance.
				send(connection, header{Code: 40, Flag: 2, ExtFields: map[string]string{"consumerGroup": "billing"}}, nil)
			}
		}
		send(connection, response, body)
	}
}

func main() {
	rlog.SetLogLevel("fatal")
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		for {
			go serve(must(listener.Accept()))
		}
	}()
	client := must(consumer.NewPushConsumer(consumer.WithGroupName("billing"), consumer.WithPullInterval(200*time.Millisecond),
		consumer.WithNameServer([]string{listener.Addr().String()})))
	must(0, client.Subscribe("orders", consumer.MessageSelector{}, func(context.Context, ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		deliveries.Add(1)
		if failing == 36 {
			return consumer.ConsumeRetryLater, nil
		}
		return consumer.ConsumeSuccess, nil
	}))
	must(0, client.Start())
	// The client times out after 3 s, delivers again 5 s later, and commits for the first time after 10 s.
	time.Sleep(10 * time.Second)
	before := pulls.Load()
	time.Sleep(3 * time.Second)
	fmt.Printf("%d, %s: deliveries %d, committed %v, still pulls %t\n", failing, answer, deliveries.Load(), committed.Load(), pulls.Load() > before)
}
GO
printf '%s\n' 'module probe' 'go 1.21' 'require github.com/apache/rocketmq-client-go/v2 v2.1.2' > go.mod
go build -mod=mod -o probe .
for request in 36 38; do
  for answer in SUCCESS SYSTEM_ERROR 'no response'; do
    HOME=$dir ./probe "$request" "$answer" | tee -a seen
  done
done
expected="36, SUCCESS: deliveries 1, committed 1, still pulls true
36, SYSTEM_ERROR: deliveries 1, committed 1, still pulls true
36, no response: deliveries 2, committed 0, still pulls true
38, SUCCESS: deliveries 1, committed 1, still pulls true
38, SYSTEM_ERROR: deliveries 1, committed 1, still pulls false
38, no response: deliveries 1, committed 1, still pulls true"
diff seen - <<< "$expected"
