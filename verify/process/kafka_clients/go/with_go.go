// Tests a Kafka API with Sarama from Debian (golang-github-shopify-sarama-dev) over TLS with SASL PLAIN: records, a
// rebalance, admin calls. This release of Sarama does not negotiate versions, and has no transactional producer.
//
//	KAFKA_PASSWORD=... with_go HOST:PORT,... AUTHORITY.pem USER
//
// Panics at the first failure.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/Shopify/sarama"
)

var brokers = strings.Split(os.Args[1], ",")

func equal(found, expected any) {
	if !reflect.DeepEqual(found, expected) {
		log.Panicf("found %v, expected %v", found, expected)
	}
}

func must[T any](value T, err error) T {
	equal(err, nil)
	return value
}

func settings() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Net.TLS.Enable = true
	config.Net.TLS.Config = &tls.Config{RootCAs: x509.NewCertPool()}
	config.Net.TLS.Config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(os.Args[2])))
	config.Net.SASL.Enable = true
	config.Net.SASL.User, config.Net.SASL.Password = os.Args[3], os.Getenv("KAFKA_PASSWORD")
	config.Admin.Timeout = time.Minute
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Group.Heartbeat.Interval = 300 * time.Millisecond
	return config
}

// Sends one record with a new idempotent producer, and returns its offset.
func send(codec sarama.CompressionCodec, message sarama.ProducerMessage, value string) int64 {
	config := settings()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Compression = codec
	producer := must(sarama.NewSyncProducer(brokers, config))
	defer producer.Close()
	message.Value = sarama.StringEncoder(value)
	_, offset, err := producer.SendMessage(&message)
	return must(offset, err)
}

func records(topic string) {
	client := must(sarama.NewClient(brokers, settings()))
	defer client.Close()
	reader := must(must(sarama.NewConsumerFromClient(client)).ConsumePartition(topic, 0, sarama.OffsetOldest))
	defer reader.Close()
	start := time.Now().Truncate(time.Second)
	// Without zstd, which this release sends with a version of Produce that Kafka refuses for that codec.
	for codec := sarama.CompressionNone; codec <= sarama.CompressionLZ4; codec++ {
		offset, value := int64(codec), strings.Repeat(fmt.Sprint(codec), 100)
		at := start.Add(time.Duration(offset) * time.Second)
		equal(send(codec, sarama.ProducerMessage{Topic: topic, Timestamp: at}, value), offset)
		received := <-reader.Messages()
		equal([]any{received.Offset, string(received.Value)}, []any{offset, value})
		equal(must(client.GetOffset(topic, 0, received.Timestamp.UnixMilli())), offset)
	}
	equal(must(client.GetOffset(topic, 0, sarama.OffsetNewest)), int64(4))
}

// A member of the group with the topic's name. It reports its assignments and the values that it has processed.
type member struct {
	topic  string
	shares chan []int32
	values chan string
	leave  func()
}

func (m member) Setup(session sarama.ConsumerGroupSession) error {
	m.shares <- session.Claims()[m.topic]
	return nil
}

func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		m.values <- string(message.Value)
	}
	return nil
}

func join(topic string) member {
	group := must(sarama.NewConsumerGroup(brokers, topic, settings()))
	running, cancel := context.WithCancel(context.Background())
	closed := make(chan error)
	m := member{topic, make(chan []int32, 16), make(chan string, 16), func() {
		cancel()
		equal(<-closed, nil)
	}}
	go func() {
		for running.Err() == nil {
			equal(group.Consume(running, []string{topic}, m), nil)
		}
		closed <- group.Close()
	}()
	return m
}

func rebalance(admin sarama.ClusterAdmin, topic string) {
	first := join(topic)
	equal(len(<-first.shares), 2)
	second := join(topic)
	moved := (<-second.shares)[0]
	equal(<-first.shares, []int32{1 - moved})
	equal(len(must(admin.DescribeConsumerGroups([]string{topic}))[0].Members), 2)
	equal(must(admin.ListConsumerGroups())[topic], "consumer")
	for turn, owner := range []member{second, first} {
		send(sarama.CompressionNone, sarama.ProducerMessage{Topic: topic, Partition: moved}, fmt.Sprint(turn))
		equal(<-owner.values, fmt.Sprint(turn))
		owner.leave()
	}
	offsets := must(admin.ListConsumerGroupOffsets(topic, map[string][]int32{topic: {moved}}))
	equal(offsets.GetBlock(topic, moved).Offset, int64(2))
}

func administration(admin sarama.ClusterAdmin, topic string) {
	retention := "600000"
	equal(admin.AlterConfig(sarama.TopicResource, topic, map[string]*string{"retention.ms": &retention}, false), nil)
	equal(must(admin.ListTopics())[topic].ConfigEntries["retention.ms"], &retention)
	equal(admin.CreatePartitions(topic, 3, nil, false), nil)
	equal(len(must(admin.DescribeTopics([]string{topic}))[0].Partitions), 3)
	equal(admin.DeleteTopic(topic), nil)
	equal(admin.DeleteTopic(topic), sarama.ErrUnknownTopicOrPartition)
}

func main() {
	admin := must(sarama.NewClusterAdmin(brokers, settings()))
	defer admin.Close()
	for _, topic := range []string{"go-records", "go-group"} {
		equal(admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: 2, ReplicationFactor: 3}, false), nil)
	}
	records("go-records")
	rebalance(admin, "go-group")
	administration(admin, "go-records")
}
