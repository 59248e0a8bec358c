#!/usr/bin/env bash
# rocketmq-client-go 2.1.2: a synchronous send does not avoid the broker at which it has just failed, although the queue selector has
# a parameter for that broker. The selector always gets an empty name. With four queues per broker, all four attempts of a send can
# go to a stopped broker while another one is up. The route here has one scripted broker and one closed port.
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
	"encoding/json"
	"fmt"
	"io"
	"net"

	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Simulates the name server and the broker "up".
func serve(connection net.Conn, closedPort net.Addr) {
	order := binary.BigEndian
	for size := uint32(0); binary.Read(connection, order, &size) == nil; {
		frame := make([]byte, size)
		must(io.ReadFull(connection, frame))
		var request struct{ Code, Opaque int }
		must(0, json.Unmarshal(frame[4:4+order.Uint32(frame)], &request))
		head := fmt.Sprintf(`{"code":0,"flag":1,"opaque":%d,"extFields":{"queueId":"0","queueOffset":"0"}}`, request.Opaque)
		body := ""
		if request.Code == 105 {
			const broker, queues = `{"brokerName":%q,"brokerAddrs":{"0":"%s"}}`, `{"brokerName":%q,"perm":6,"writeQueueNums":4}`
			body = fmt.Sprintf(`{"brokerDatas":[`+broker+","+broker+`],"queueDatas":[`+queues+","+queues+"]}",
				"down", closedPort, "up", connection.LocalAddr(), "down", "up")
		}
		lengths := order.AppendUint32(order.AppendUint32(nil, uint32(4+len(head)+len(body))), uint32(len(head)))
		connection.Write(append(lengths, head+body...))
	}
}

// The default selector, with a record of its calls.
type recorder struct {
	inner         producer.QueueSelector
	tried, avoids []string
}

func (r *recorder) Select(message *primitive.Message, queues []*primitive.MessageQueue, failed string) *primitive.MessageQueue {
	queue := r.inner.Select(message, queues, failed)
	r.tried, r.avoids = append(r.tried, queue.BrokerName), append(r.avoids, failed)
	return queue
}

func main() {
	rlog.SetLogLevel("fatal")
	listener, closed := must(net.Listen("tcp", "127.0.0.1:0")), must(net.Listen("tcp", "127.0.0.1:0"))
	closed.Close()
	go func() {
		for {
			go serve(must(listener.Accept()), closed.Addr())
		}
	}()
	selector := &recorder{inner: producer.NewRoundRobinQueueSelector()}
	client := must(producer.NewDefaultProducer(producer.WithNameServer([]string{listener.Addr().String()}), producer.WithQueueSelector(selector)))
	must(0, client.Start())
	for i := 0; i < 10; i++ {
		selector.tried, selector.avoids = nil, nil
		_, err := client.SendSync(context.Background(), primitive.NewMessage("orders", []byte("hi")))
		fmt.Printf("tried %v, told to avoid %q, sent %t\n", selector.tried, selector.avoids, err == nil)
	}
}
GO
printf '%s\n' 'module probe' 'go 1.21' 'require github.com/apache/rocketmq-client-go/v2 v2.1.2' > go.mod
go build -mod=mod -o probe .
HOME=$dir ./probe | LC_ALL=C sort -u | tee seen
expected='tried [down down down down], told to avoid ["" "" "" ""], sent false
tried [down down down up], told to avoid ["" "" "" ""], sent true
tried [up], told to avoid [""], sent true'
diff seen - <<< "$expected"
