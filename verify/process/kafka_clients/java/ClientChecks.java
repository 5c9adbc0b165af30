import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.DescribeTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Checks Kafka's Java client against the cluster in a file of settings. */
public record ClientChecks(Settings settings, Admin admin) {
    private static final int PARTITIONS = 6;
    private static final Duration WAIT = Duration.ofSeconds(60);
    private static final Duration POLL = Duration.ofMillis(50);

    public static void main(String[] arguments) throws Exception {
        var settings = new Settings(arguments[0]);
        try (var admin = Admin.create(settings.with())) {
            var checks = new ClientChecks(settings, admin);
            checks.codecs();
            checks.group("java-eager", "heartbeat.interval.ms=200");
            var cooperative = "partition.assignment.strategy=" + CooperativeStickyAssignor.class.getName();
            checks.group("java-cooperative", "heartbeat.interval.ms=200", cooperative);
            checks.group("java-kip-848", "group.protocol=consumer");
            checks.fencing();
            checks.largeRecord();
            checks.transactions();
            checks.pattern();
            checks.recreatedTopic();
            checks.authorizedOperations();
        }
    }

    private void codecs() throws Exception {
        var partition = new TopicPartition(create("java-codecs"), 1);
        var codecs = List.of("none", "gzip", "snappy", "lz4", "zstd");
        long began = System.currentTimeMillis();
        for (int offset = 0; offset < codecs.size(); offset++) {
            String codec = codecs.get(offset);
            try (var producer = producer("compression.type=" + codec)) {
                var record = new ProducerRecord<>(partition.topic(), 1, began + offset, codec, codec.repeat(500));
                record.headers().add(codec, null);
                equal(producer.send(record).get().offset(), (long) offset);
            }
        }
        try (var consumer = consumer("java-codecs")) {
            consumer.assign(List.of(partition));
            for (var record : read(consumer, codecs.size())) {
                String codec = codecs.get((int) record.offset());
                equal(record.key() + record.value(), codec.repeat(501));
                equal(record.timestamp(), began + record.offset());
                equal(record.headers().lastHeader(codec).value(), null);
            }
            var found = consumer.offsetsForTimes(Map.of(partition, began + 3));
            equal(found.get(partition).offset(), 3L);
        }
    }

    /** A second member takes half of the partitions and leaves. No committed record is delivered again. */
    private void group(String name, String... protocol) throws Exception {
        create(name);
        try (var producer = producer();
                var first = consumer(name, protocol)) {
            first.subscribe(List.of(name));
            sendToEach(producer, name, "alone");
            expect(first, PARTITIONS, "alone");
            first.commitSync();
            try (var second = consumer(name, protocol)) {
                second.subscribe(List.of(name));
                waitUntil(name + " is balanced", () -> {
                    equal(first.poll(POLL).count() + second.poll(POLL).count(), 0);
                    return first.assignment().size() == PARTITIONS / 2
                            && second.assignment().size() == PARTITIONS / 2;
                });
                sendToEach(producer, name, "shared");
                for (var member : List.of(first, second)) {
                    expect(member, PARTITIONS / 2, "shared");
                    member.commitSync();
                }
            }
            waitUntil(name + " has one member", () -> {
                equal(first.poll(POLL).count(), 0);
                return first.assignment().size() == PARTITIONS;
            });
            sendToEach(producer, name, "again");
            expect(first, PARTITIONS, "again");
        }
    }

    private void pattern() throws Exception {
        try (var producer = producer();
                var consumer = consumer("java-pattern", "group.protocol=consumer")) {
            sendToEach(producer, create("java.pattern-1"), "other");
            sendToEach(producer, create("java.pattern-eu"), "matched");
            consumer.subscribe(new SubscriptionPattern("\\Qjava.pattern-\\E\\p{L}+"));
            expect(consumer, PARTITIONS, "matched");
            equal(consumer.assignment().size(), PARTITIONS);
        }
    }

    /** The timeout of an hour is Flink's default. */
    private void transactions() throws Exception {
        String name = create("java-transactions");
        var partition = new TopicPartition(name, 0);
        try (var producer = producer("transactional.id=" + name, "transaction.timeout.ms=3600000");
                var consumer = consumer(name, "isolation.level=read_committed")) {
            producer.initTransactions();
            for (String end : List.of("aborted", "committed", "aborted")) {
                producer.beginTransaction();
                sendToEach(producer, name, end);
                var offsets = Map.of(partition, new OffsetAndMetadata(0, end));
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                if (end.equals("committed")) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
            equal(consumer.committed(Set.of(partition)).get(partition).metadata(), "committed");
            consumer.assign(partitions(name));
            expect(consumer, PARTITIONS, "committed");
        }
    }

    private void fencing() throws Exception {
        String name = create("java-fencing");
        try (var old = producer("transactional.id=" + name);
                var next = producer("transactional.id=" + name);
                var consumer = consumer(name, "isolation.level=read_committed")) {
            old.initTransactions();
            old.beginTransaction();
            sendToEach(old, name, "fenced");
            next.initTransactions();
            try {
                old.commitTransaction();
                throw new AssertionError("a fenced producer has committed");
            } catch (ProducerFencedException | InvalidProducerEpochException expected) {
                next.beginTransaction();
            }
            sendToEach(next, name, "current");
            next.commitTransaction();
            consumer.assign(partitions(name));
            expect(consumer, PARTITIONS, "current");
        }
    }

    private void largeRecord() throws Exception {
        String name = create("java-large");
        try (var producer = producer("max.request.size=3000000")) {
            try {
                producer.send(new ProducerRecord<>(name, 0, null, "x".repeat(2_000_000)))
                        .get();
                throw new AssertionError("a record above max.message.bytes was accepted");
            } catch (ExecutionException refused) {
                equal(refused.getCause().getClass(), RecordTooLargeException.class);
            }
            equal(
                    producer.send(new ProducerRecord<>(name, 0, null, "small"))
                            .get()
                            .offset(),
                    0L);
        }
    }

    /** The new topic is shorter than the consumer's position, so the consumer starts again. */
    private void recreatedTopic() throws Exception {
        String name = create("java-recreated");
        try (var producer = producer();
                var consumer = consumer(name)) {
            consumer.assign(partitions(name));
            sendToEach(producer, name, "old");
            sendToEach(producer, name, "old");
            expect(consumer, 2 * PARTITIONS, "old");
            admin.deleteTopics(List.of(name)).all().get();
            waitUntil(name + " is deleted", () -> !exists(name));
            sendToEach(producer, create(name), "new");
            expect(consumer, PARTITIONS, "new");
        }
    }

    private void authorizedOperations() throws Exception {
        String name = create("java-operations");
        var topics = admin.describeTopics(List.of(name), new DescribeTopicsOptions().includeAuthorizedOperations(true));
        var onTopic = topics.allTopicNames().get().get(name).authorizedOperations();
        equal(
                onTopic.stream().sorted().toList().toString(),
                "[READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS]");
        var cluster = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
        equal(
                cluster.authorizedOperations().get().stream().sorted().toList().toString(),
                "[CREATE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE]");
    }

    private boolean exists(String topic) throws Exception {
        return admin.listTopics().names().get().contains(topic);
    }

    private String create(String name) throws Exception {
        var topic = new NewTopic(name, Optional.of(PARTITIONS), Optional.empty());
        admin.createTopics(List.of(topic)).all().get();
        waitUntil(name + " exists", () -> exists(name));
        return name;
    }

    private Producer<String, String> producer(String... further) throws Exception {
        return new KafkaProducer<>(settings.with(further), new StringSerializer(), new StringSerializer());
    }

    private Consumer<String, String> consumer(String group, String... further) throws Exception {
        var all = settings.with(further);
        all.putAll(Map.of("group.id", group, "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
        return new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
    }

    private static List<TopicPartition> partitions(String topic) {
        return IntStream.range(0, PARTITIONS)
                .mapToObj(number -> new TopicPartition(topic, number))
                .toList();
    }

    private static void sendToEach(Producer<String, String> producer, String topic, String value) throws Exception {
        for (int number = 0; number < PARTITIONS; number++) {
            producer.send(new ProducerRecord<>(topic, number, null, value)).get();
        }
    }

    private static List<ConsumerRecord<String, String>> read(Consumer<String, String> consumer, int count)
            throws Exception {
        var records = new ArrayList<ConsumerRecord<String, String>>();
        waitUntil(count + " records have arrived", () -> {
            consumer.poll(POLL).forEach(records::add);
            return records.size() >= count;
        });
        return records;
    }

    private static void expect(Consumer<String, String> consumer, int count, String value) throws Exception {
        equal(read(consumer, count).stream().map(ConsumerRecord::value).toList(), Collections.nCopies(count, value));
    }

    private static void waitUntil(String what, Callable<Boolean> condition) throws Exception {
        var deadline = Instant.now().plus(WAIT);
        while (!condition.call()) {
            if (Instant.now().isAfter(deadline)) {
                throw new AssertionError(what + ": not within " + WAIT);
            }
        }
    }

    private static void equal(Object found, Object expected) {
        if (!Objects.equals(found, expected)) {
            throw new AssertionError("found " + found + ", expected " + expected);
        }
    }
}
