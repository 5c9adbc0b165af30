import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The share consumer of share_faults.py. It prints the numbers that it has processed, and ends with its input. */
public class ShareWorker {
    private static final int REJECTED = 1000;
    private static final int RELEASED = 97;

    public static void main(String[] arguments) throws Exception {
        var topic = arguments[1];
        var settings = new Settings(arguments[0]).with("group.id=" + topic, "share.acknowledgement.mode=explicit");
        var inputEnded = new CompletableFuture<Void>();
        var reader = new Thread(() -> {
            new Scanner(System.in).hasNextLine();
            inputEnded.complete(null);
        });
        reader.setDaemon(true);
        reader.start();
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!inputEnded.isDone()) {
                process(consumer);
            }
        }
    }

    private static void process(KafkaShareConsumer<String, String> consumer) {
        var accepted = new HashMap<Integer, List<String>>();
        for (var record : consumer.poll(Duration.ofMillis(200))) {
            int number = Integer.parseInt(record.value());
            if (number % REJECTED == 0) {
                consumer.acknowledge(record, AcknowledgeType.REJECT);
            } else if (number % RELEASED == 0 && record.deliveryCount().orElseThrow() == 1) {
                consumer.acknowledge(record, AcknowledgeType.RELEASE);
            } else {
                accepted.computeIfAbsent(record.partition(), partition -> new ArrayList<>())
                        .add(record.value());
                consumer.acknowledge(record, AcknowledgeType.ACCEPT);
            }
        }
        accepted.values().forEach(numbers -> print("processed", numbers));
        consumer.commitSync(Duration.ofSeconds(5)).forEach((at, failure) -> {
            if (failure.isEmpty()) {
                print("confirmed", accepted.getOrDefault(at.partition(), List.of()));
            }
        });
    }

    private static void print(String verdict, List<String> numbers) {
        System.out.println(verdict + " " + String.join(" ", numbers));
    }
}
