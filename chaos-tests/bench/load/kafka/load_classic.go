// The load "classic": sends of RocketMQ's classic protocol to three queues of one broker, with -producers in flight on one connection.
//
// Each line of standard input starts a measurement. With 0, it connects to the broker's leader, and with 1 to the next node.
// The load writes its own frames, because a client library would choose the node.
package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"time"
)

const (
	getRouteCode    = 105
	sendMessageCode = 310
	classicQueues   = 3
)

var nameServers = flag.String("name-servers", "", "Duolog's first classic address of each node, separated by semicolons")

func init() { verifiedLoads["classic"] = classic }

func classic(duration time.Duration) {
	leader := layout.Partitions[0].Leader
	forEachNumber(func(distance int) {
		connection := dialBroker(topic, leader, (leader+int32(distance))%int32(len(nodes)))
		defer connection.Close()
		connection.pipeline(*leadIn)
		fmt.Println("measuring")
		begin := time.Now()
		offsets := connection.pipeline(duration)
		rate, reordered := float64(len(offsets))/time.Since(begin).Seconds(), 0
		for index := classicQueues; index < len(offsets); index++ {
			if offsets[index] <= offsets[index-classicQueues] {
				reordered++
			}
		}
		fmt.Printf("RESULT records=%d records_per_s=%f reordered=%d moved_partitions=%d\n", len(offsets), rate, reordered, movedPartitions())
	})
}

type classicConnection struct{ rawConnection }

type classicHeader struct {
	Code, Opaque int
	Remark       string
	ExtFields    struct {
		QueueOffset int64 `json:",string"`
	}
}

// classicAddress returns a node's main port for a broker group. See docs/reference/rocketmq-remoting.md.
func classicAddress(node int32, group int) string {
	first, err := netip.ParseAddrPort(strings.Split(*nameServers, ";")[node])
	check(err)
	return netip.AddrPortFrom(first.Addr(), first.Port()+uint16(3*group+2)).String()
}

func dialClassic(node int32, group int) classicConnection {
	connection, err := net.Dial("tcp", classicAddress(node, group))
	check(err)
	return classicConnection{rawConnection{connection, bufio.NewReader(connection)}}
}

// dialBroker connects to node, at the port of the broker that leader leads. It waits until that node has the topic's route.
func dialBroker(topic string, leader, node int32) classicConnection {
	nameServer := dialClassic(node, 0)
	defer nameServer.Close()
	for ; ; time.Sleep(backoff) {
		nameServer.request(getRouteCode, 0, fmt.Sprintf(`"topic":%q`, topic), nil)
		_, route := nameServer.readResponse()
		for group := 1; group <= len(nodes); group++ {
			if bytes.Contains(route, fmt.Appendf(nil, "%q", classicAddress(leader, group))) {
				return dialClassic(node, group)
			}
		}
	}
}

// pipeline sends to the queues in turn, and returns the offset of each message in the order of the sends.
func (connection classicConnection) pipeline(duration time.Duration) (offsets []int64) {
	end := time.Now().Add(duration)
	for received := 0; ; received++ {
		for len(offsets)-received < *producerCount && time.Now().Before(end) {
			connection.sendMessage(topic, len(offsets)%classicQueues, len(offsets), value)
			offsets = append(offsets, -1)
		}
		if received == len(offsets) {
			return offsets
		}
		header, err := connection.readSent()
		check(err)
		offsets[header.Opaque] = header.ExtFields.QueueOffset
	}
}

// The letters are the field names of SEND_MESSAGE_V2.
func (connection classicConnection) sendMessage(topic string, queue, opaque int, body []byte) {
	const fields = `"a":"bench","b":%q,"c":"TBW102","d":"4","e":"%d","f":"0","g":"%d","h":"0",` +
		`"i":"UNIQ_KEY\u0001%032X\u0002WAIT\u0001true\u0002","j":"0","k":"false","m":"false"`
	connection.request(sendMessageCode, opaque, fmt.Sprintf(fields, topic, queue, time.Now().UnixMilli(), rand.Uint64()), body)
}

func (connection classicConnection) readSent() (classicHeader, error) {
	header, _ := connection.readResponse()
	if header.Code != 0 {
		return header, fmt.Errorf("a classic send failed with code %d: %s", header.Code, header.Remark)
	}
	return header, nil
}

func (connection classicConnection) request(code, opaque int, fields string, body []byte) {
	header := fmt.Sprintf(`{"code":%d,"extFields":{%s},"flag":0,"language":"JAVA","opaque":%d,"version":475}`, code, fields, opaque)
	frame := binary.BigEndian.AppendUint32(nil, uint32(4+len(header)+len(body)))
	frame = binary.BigEndian.AppendUint32(frame, uint32(len(header)))
	connection.send(append(append(frame, header...), body...))
}

func (connection classicConnection) readResponse() (header classicHeader, body []byte) {
	var lengths struct{ Frame, Header uint32 }
	connection.decode(&lengths)
	frame := make([]byte, lengths.Frame-4)
	_, err := io.ReadFull(connection.input, frame)
	check(err)
	check(json.Unmarshal(frame[:lengths.Header], &header))
	return header, frame[lengths.Header:]
}
