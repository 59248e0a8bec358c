// A producer and a consumer on RocketMQ's classic Go client, with its defaults. The subcommands and their output are in ../README.md.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/apache/rocketmq-client-go/v2/primitive"
)

func main() {
	if len(os.Args) < 4 {
		check(fmt.Errorf("usage: send NAME_SERVERS TYPE COUNT RATE | receive NAME_SERVERS TYPE"))
	}
	nameServers, err := primitive.NewNamesrvAddr(os.Args[2])
	check(err)
	switch {
	case os.Args[1] == "send" && len(os.Args) == 6:
		send(nameServers, os.Args[3], integer(os.Args[4]), integer(os.Args[5]))
	case os.Args[1] == "receive":
		receive(nameServers, os.Args[3])
	default:
		check(fmt.Errorf("wrong arguments: %v", os.Args[1:]))
	}
	// A transactional producer must keep running to receive transaction checks.
	sigterm := make(chan os.Signal, 1)
	signal.Notify(sigterm, syscall.SIGTERM)
	<-sigterm
}

// The number at the end of a body.
func numberOf(body []byte) int {
	text := string(body)
	return integer(text[strings.LastIndex(text, "-")+1:])
}

func integer(text string) int {
	number, err := strconv.Atoi(text)
	check(err)
	return number
}

// One write per line, so that lines of several goroutines do not mix.
func print(words ...any) { os.Stdout.WriteString(fmt.Sprintln(words...)) }

func nowMs() int64 { return time.Now().UnixMilli() }

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
