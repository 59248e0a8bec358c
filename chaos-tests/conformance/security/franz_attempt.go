// An attempt with franz-go. It takes the arguments of clients.py.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	options := append(security(os.Args[2], os.Args[3], os.Args[4], os.Args[7]), kgo.SeedBrokers(strings.Split(os.Args[1], ",")...))
	if err := attempt(ctx, options, os.Args[5], os.Args[6]); err != nil {
		fmt.Println(err)
	} else {
		fmt.Println("ok")
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func security(mechanism, user, secret, ca string) []kgo.Opt {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(ca)))
	login := kgo.SASL()
	switch mechanism {
	case "certificate":
		config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(secret+".crt", secret+".key"))}
	case "PLAIN":
		login = kgo.SASL(plain.Auth{User: user, Pass: secret}.AsMechanism())
	case "SCRAM-SHA-256":
		login = kgo.SASL(scram.Auth{User: user, Pass: secret}.AsSha256Mechanism())
	case "SCRAM-SHA-512":
		login = kgo.SASL(scram.Auth{User: user, Pass: secret}.AsSha512Mechanism())
	case "OAUTHBEARER":
		login = kgo.SASL(oauth.Auth{Token: string(must(os.ReadFile(secret)))}.AsMechanism())
	}
	return []kgo.Opt{kgo.DialTLSConfig(config), login}
}

func attempt(ctx context.Context, options []kgo.Opt, topic, name string) error {
	producer := must(kgo.NewClient(options...))
	defer producer.Close()
	// A record would wait for its time-out after a failed login.
	if err := producer.Ping(ctx); err != nil {
		return err
	}
	if err := producer.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(name)}).FirstErr(); err != nil {
		return err
	}
	consumer := must(kgo.NewClient(append(options, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(name), kgo.DisableAutoCommit())...))
	defer consumer.Close()
	for {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, record := range fetches.Records() {
			if string(record.Value) == name {
				return consumer.CommitRecords(ctx, record)
			}
		}
	}
}
