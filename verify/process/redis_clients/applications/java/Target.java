package applications;

import java.net.URI;
import java.util.List;
import java.util.Locale;
import java.util.stream.Stream;

/** The servers under test. The user and the password are null without a login. */
record Target(Mode mode, List<URI> addresses, String user, String password) {
    static final String MASTER = "mymaster";

    enum Mode {
        PLAIN,
        CLUSTER,
        SENTINEL
    }

    static Target parse(String[] arguments) {
        var mode = Mode.valueOf(arguments[0].toUpperCase(Locale.ROOT));
        var addresses = Stream.of(arguments[1].split(",")).map(address -> URI.create("redis://" + address));
        var hasLogin = !arguments[2].isEmpty();
        return new Target(mode, addresses.toList(), hasLogin ? arguments[2] : null, hasLogin ? arguments[3] : null);
    }
}
