// Checks franz-go: codecs, groups and exactly-once processing.
package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"clients/check"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

const partitions = 6

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), check.Deadline)
	defer cancel()
	admin := kadm.NewClient(connect())
	codecs(ctx, admin)
	group(ctx, admin, "franz-eager", kgo.RangeBalancer())
	group(ctx, admin, "franz-cooperative", kgo.CooperativeStickyBalancer())
	exactlyOnce(ctx, admin)
}

func options(further ...kgo.Opt) []kgo.Opt {
	all := []kgo.Opt{
		kgo.SeedBrokers(check.Brokers...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.HeartbeatInterval(200 * time.Millisecond),
	}
	if check.User != "" {
		all = append(all, kgo.SASL(plain.Auth{User: check.User, Pass: check.Password}.AsMechanism()))
	}
	return append(all, further...)
}

func connect(further ...kgo.Opt) *kgo.Client {
	return check.Must(kgo.NewClient(options(further...)...))
}

func create(ctx context.Context, admin *kadm.Client, topic string) string {
	check.Must(admin.CreateTopic(ctx, partitions, -1, nil, topic))
	return topic
}

func sendToEach(ctx context.Context, client *kgo.Client, topic, value string) {
	var records []*kgo.Record
	for partition := range int32(partitions) {
		records = append(records, &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)})
	}
	check.OK(client.ProduceSync(ctx, records...).FirstErr())
}

func expect(ctx context.Context, client *kgo.Client, count int, value string) {
	var values []string
	for len(values) < count {
		fetches := client.PollFetches(ctx)
		check.OK(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { values = append(values, string(record.Value)) })
	}
	check.Equal(values, slices.Repeat([]string{value}, count))
}

func codecs(ctx context.Context, admin *kadm.Client) {
	topic, value := create(ctx, admin, "franz-codecs"), strings.Repeat("compressible", 100)
	consumer := connect(kgo.ConsumeTopics(topic))
	defer consumer.Close()
	for _, codec := range []kgo.CompressionCodec{
		kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	} {
		producer := connect(kgo.ProducerBatchCompression(codec))
		sendToEach(ctx, producer, topic, value)
		producer.Close()
		expect(ctx, consumer, partitions, value)
	}
	check.Equal(check.Must(admin.ListEndOffsets(ctx, topic))[topic][1].Offset, 4)
	check.Equal(check.Must(admin.ListOffsetsAfterMilli(ctx, 1, topic))[topic][1].Offset, 0)
}

// A second member takes half of the partitions, and continues at the committed offsets.
func group(ctx context.Context, admin *kadm.Client, name string, balancer kgo.GroupBalancer) {
	member := []kgo.Opt{
		kgo.ConsumerGroup(name), kgo.ConsumeTopics(create(ctx, admin, name)), kgo.Balancers(balancer), kgo.DisableAutoCommit(),
	}
	first := connect(member...)
	defer first.Close()
	sendToEach(ctx, first, name, "alone")
	expect(ctx, first, partitions, "alone")
	check.OK(first.CommitUncommittedOffsets(ctx))
	second := connect(member...)
	defer second.Close()
	check.Until(name+" is balanced", func() bool {
		described := check.Must(admin.DescribeGroups(ctx, name))[name]
		return described.State == "Stable" && len(described.Members) == 2 &&
			len(described.AssignedPartitions()[name]) == partitions
	})
	sendToEach(ctx, first, name, "shared")
	expect(ctx, first, partitions/2, "shared")
	expect(ctx, second, partitions/2, "shared")
	check.OK(second.CommitUncommittedOffsets(ctx))
	check.Equal(check.Must(admin.Lag(ctx, name))[name].Lag.Total(), partitions/2)
}

// An aborted transaction hides its results, and its input is delivered again.
func exactlyOnce(ctx context.Context, admin *kadm.Client) {
	input, output := create(ctx, admin, "franz-input"), create(ctx, admin, "franz-output")
	reader := connect(kgo.ConsumeTopics(output), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer reader.Close()
	sendToEach(ctx, reader, input, "input")
	session := check.Must(kgo.NewGroupTransactSession(
		options(kgo.TransactionalID("franz"), kgo.ConsumerGroup("franz"), kgo.ConsumeTopics(input))...,
	))
	defer session.Close()
	for _, end := range []string{"aborted", "committed"} {
		expect(ctx, session.Client(), partitions, "input")
		check.OK(session.Begin())
		sendToEach(ctx, session.Client(), output, end)
		commits := end == "committed"
		check.Equal(check.Must(session.End(ctx, kgo.TransactionEndTry(commits))), commits)
	}
	expect(ctx, reader, partitions, "committed")
	check.Until("the offsets are committed", func() bool {
		return check.Must(admin.FetchOffsets(ctx, "franz"))[input][1].At == 1
	})
}
