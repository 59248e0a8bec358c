// kafka-go: `consume BOOTSTRAP TOPIC GROUP`.
package main

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/segmentio/kafka-go"
)

func main() {
	file, err := os.Create("read")
	if err != nil {
		log.Fatal(err)
	}
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: strings.Split(os.Args[2], ","), Topic: os.Args[3], GroupID: os.Args[4], ErrorLogger: log.Default()})
	for {
		message, err := reader.ReadMessage(context.Background())
		if err != nil {
			log.Fatal(err)
		}
		// This reader returns transaction markers as messages, also from Kafka. Their keys begin with version 0.
		if !bytes.HasPrefix(message.Key, []byte{0, 0}) {
			fmt.Fprintln(file, string(message.Value), message.Partition, message.Offset)
		}
	}
}
