// Checks kafka-go: codecs, a group, and the end of an idle compacted partition.
package main

import (
	"context"
	"strings"
	"time"

	"clients/check"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
)

const partitions = 6

// An idle fetch takes about a second, so these fetches outlast two further rounds of compaction.
const idleFetches = 40

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), check.Deadline)
	defer cancel()
	transport := &kafka.Transport{SASL: login(), MetadataTTL: time.Second}
	client := &kafka.Client{Addr: kafka.TCP(check.Brokers...), Transport: transport}
	group(ctx, client)
	idleCompacted(ctx, client)
}

func login() sasl.Mechanism {
	if check.User == "" {
		return nil
	}
	return plain.Mechanism{Username: check.User, Password: check.Password}
}

func create(ctx context.Context, client *kafka.Client, topic string, count int, settings map[string]string) string {
	config := kafka.TopicConfig{Topic: topic, NumPartitions: count, ReplicationFactor: -1}
	for name, value := range settings {
		config.ConfigEntries = append(config.ConfigEntries, kafka.ConfigEntry{ConfigName: name, ConfigValue: value})
	}
	created := check.Must(client.CreateTopics(ctx, &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{config}}))
	check.OK(created.Errors[topic])
	return topic
}

// write sends each message in its own batch, to the partitions in turn.
func write(ctx context.Context, client *kafka.Client, topic string, codec kafka.Compression, messages ...kafka.Message) {
	writer := kafka.Writer{
		Addr: client.Addr, Transport: client.Transport, Topic: topic,
		Compression: codec, RequiredAcks: kafka.RequireAll, BatchSize: 1,
	}
	check.OK(writer.WriteMessages(ctx, messages...))
	check.OK(writer.Close())
}

func open(topic, group string) *kafka.Reader {
	dialer := &kafka.Dialer{SASLMechanism: login()}
	return kafka.NewReader(kafka.ReaderConfig{
		Brokers: check.Brokers, Dialer: dialer, Topic: topic, GroupID: group, MaxWait: time.Second,
	})
}

// Each codec's records are read by a new member, which continues at the committed offsets.
func group(ctx context.Context, client *kafka.Client) {
	topic := create(ctx, client, "segmentio-group", partitions, nil)
	for offset, codec := range []kafka.Compression{kafka.Gzip, kafka.Snappy, kafka.Lz4, kafka.Zstd} {
		value, headers := []byte(strings.Repeat(codec.String(), 100)), []kafka.Header{{Key: "k", Value: []byte("v")}}
		var messages []kafka.Message
		for range partitions {
			messages = append(messages, kafka.Message{Value: value, Headers: headers})
		}
		write(ctx, client, topic, codec, messages...)
		member, seen := open(topic, topic), map[int]bool{}
		for range partitions {
			message := check.Must(member.ReadMessage(ctx))
			check.Equal([]any{message.Offset, message.Value, message.Headers}, []any{int64(offset), value, headers})
			seen[message.Partition] = true
		}
		check.Equal(len(seen), partitions)
		check.OK(member.Close())
	}
}

// kafka-go returns to the start of a partition if a fetch has only a batch without records.
func idleCompacted(ctx context.Context, client *kafka.Client) {
	settings := map[string]string{"cleanup.policy": "compact", "segment.ms": "1000", "delete.retention.ms": "1000"}
	topic, earlier := create(ctx, client, "segmentio-compacted", 1, settings), time.Now().Add(-time.Minute)
	write(ctx, client, topic, 0,
		kafka.Message{Key: []byte("kept"), Value: []byte("0"), Time: earlier},
		kafka.Message{Key: []byte("kept"), Value: []byte("1"), Time: earlier},
		kafka.Message{Key: []byte("last")},
	)
	check.Until("the partition is compacted", func() bool {
		reader := open(topic, "")
		defer reader.Close()
		return check.Must(reader.ReadMessage(ctx)).Offset > 0
	})
	idle, fetches := open(topic, ""), int64(0)
	defer idle.Close()
	expectKeys(ctx, idle, "kept", "last")
	check.Until("the partition has been idle", func() bool {
		fetches += idle.Stats().Fetches
		return fetches > idleFetches
	})
	late := open(topic, "")
	defer late.Close()
	expectKeys(ctx, late, "kept", "last")
	write(ctx, client, topic, 0, kafka.Message{Key: []byte("new"), Value: []byte("1")})
	expectKeys(ctx, idle, "new")
	expectKeys(ctx, late, "new")
}

func expectKeys(ctx context.Context, reader *kafka.Reader, keys ...string) {
	for _, key := range keys {
		check.Equal(string(check.Must(reader.ReadMessage(ctx)).Key), key)
	}
}
