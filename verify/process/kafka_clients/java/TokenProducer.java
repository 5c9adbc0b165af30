import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends a record to the topic on each line of the input, and prints how often a connection has replaced its token. */
public final class TokenProducer {
    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(new Settings(arguments[0]).with(), text, text)) {
            for (String topic = input.readLine(); topic != null; topic = input.readLine()) {
                producer.send(new ProducerRecord<>(topic, "java")).get();
                for (var metric : producer.metrics().values()) {
                    if (metric.metricName().name().equals("successful-reauthentication-total")) {
                        System.out.println(metric.metricValue());
                    }
                }
            }
        }
    }
}
