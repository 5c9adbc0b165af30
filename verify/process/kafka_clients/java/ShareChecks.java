import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.ShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Checks the share consumer of Kafka's Java client against the cluster in a file of settings. */
public record ShareChecks(Settings settings, Admin admin) {
    private static final Duration WAIT = Duration.ofSeconds(60);
    private static final Duration POLL = Duration.ofMillis(50);

    public static void main(String[] arguments) throws Exception {
        var settings = new Settings(arguments[0]);
        try (var admin = Admin.create(settings.with())) {
            var checks = new ShareChecks(settings, admin);
            checks.recordLimit();
            checks.renewal();
        }
    }

    /** Each poll gets a part of a compressed batch, and accepts the records of the previous poll. */
    private void recordLimit() throws Exception {
        var values = IntStream.range(0, 10).mapToObj(Integer::toString).toList();
        try (var consumer = consumer("java-limit", values, "share.acquire.mode=record_limit", "max.poll.records=3")) {
            var received = new ArrayList<String>();
            while (received.size() < values.size()) {
                var records = poll(consumer);
                equal(records.size() <= 3, true);
                records.forEach(record -> received.add(record.value()));
            }
            equal(received, values);
            commit(consumer);
        }
    }

    /** A renewed record returns in the same delivery, and a released record in the next. */
    private void renewal() throws Exception {
        try (var consumer = consumer("java-renewal", List.of("slow"), "share.acknowledgement.mode=explicit")) {
            var counts = new ArrayList<Integer>();
            for (var type : List.of(AcknowledgeType.RENEW, AcknowledgeType.RELEASE, AcknowledgeType.ACCEPT)) {
                var record = poll(consumer).get(0);
                counts.add(record.deliveryCount().orElseThrow().intValue());
                consumer.acknowledge(record, type);
                commit(consumer);
            }
            equal(counts, List.of(1, 1, 2));
            equal(consumer.acquisitionLockTimeoutMs(), Optional.of(30_000));
        }
    }

    /** Creates a topic with these records, and a group of the same name that begins at its start. */
    private ShareConsumer<String, String> consumer(String name, List<String> values, String... further)
            throws Exception {
        admin.createTopics(List.of(new NewTopic(name, Optional.of(1), Optional.empty())))
                .all()
                .get();
        var batching = settings.with("linger.ms=1000", "compression.type=gzip");
        try (var producer = new KafkaProducer<>(batching, new StringSerializer(), new StringSerializer())) {
            values.forEach(value -> producer.send(new ProducerRecord<>(name, value)));
        }
        admin.alterShareGroupOffsets(name, Map.of(new TopicPartition(name, 0), 0L))
                .all()
                .get();
        var own = settings.with(further);
        own.put("group.id", name);
        var consumer = new KafkaShareConsumer<>(own, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(name));
        return consumer;
    }

    private static List<ConsumerRecord<String, String>> poll(ShareConsumer<String, String> consumer) {
        var records = new ArrayList<ConsumerRecord<String, String>>();
        for (var deadline = Instant.now().plus(WAIT);
                records.isEmpty();
                consumer.poll(POLL).forEach(records::add)) {
            equal(Instant.now().isBefore(deadline), true);
        }
        return records;
    }

    private static void commit(ShareConsumer<String, String> consumer) {
        equal(List.copyOf(consumer.commitSync(WAIT).values()), List.of(Optional.empty()));
    }

    private static void equal(Object found, Object expected) {
        if (!Objects.equals(found, expected)) {
            throw new AssertionError("found " + found + ", expected " + expected);
        }
    }
}
