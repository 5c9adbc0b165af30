import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.util.ArrayList;
import org.apache.kafka.common.utils.Exit;
import org.slf4j.LoggerFactory;

/** Runs Kafka's tools one after another in one JVM. Each line of input is a command, and each line of output a result. */
public class ToolRunner {
    record Command(String main, String[] arguments, String input) {}

    record Result(int code, String output) {}

    /** Ends a tool in place of the JVM. */
    static class Exited extends Error {
        private static final long serialVersionUID = 1;
    }

    public static void main(String[] arguments) throws Exception {
        // The log is bound to the real standard error before that is replaced.
        LoggerFactory.getILoggerFactory();
        var commands = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        var results = System.out;
        var output = new ByteArrayOutputStream();
        var capture = new PrintStream(output, true, UTF_8) {
            @Override
            public void close() {}
        };
        System.setOut(capture);
        System.setErr(capture);
        var json = new ObjectMapper();
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            var result = run(json.readValue(line, Command.class), output);
            results.println(json.writeValueAsString(result));
            output.reset();
        }
        Runtime.getRuntime().halt(0);
    }

    private static Result run(Command command, ByteArrayOutputStream output) throws ReflectiveOperationException {
        // Some tools catch `Exited` and continue, so the first end counts.
        var ends = new ArrayList<Result>();
        var hooks = new ArrayList<Runnable>();
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        Exit.setExitProcedure((code, message) -> {
            ends.add(new Result(code, output.toString(UTF_8)));
            throw new Exited();
        });
        System.setIn(new ByteArrayInputStream(command.input().getBytes(UTF_8)));
        try {
            Class.forName(command.main()).getMethod("main", String[].class).invoke(null, (Object) command.arguments());
            ends.add(new Result(0, output.toString(UTF_8)));
        } catch (InvocationTargetException thrown) {
            thrown.getCause().printStackTrace();
            ends.add(new Result(1, output.toString(UTF_8)));
        }
        hooks.forEach(Runnable::run);
        return ends.get(0);
    }
}
