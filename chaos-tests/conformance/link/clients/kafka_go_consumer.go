// kafka-go: `consume BOOTSTRAP TOPIC GROUP`.
package main

import (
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
		fmt.Fprintln(file, string(message.Value), message.Partition, message.Offset)
	}
}
