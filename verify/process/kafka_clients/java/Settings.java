import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;

/** A file with the address and the login of a cluster. */
record Settings(String file) {
    /** Returns the file's settings and further settings, each given as NAME=VALUE. */
    Properties with(String... further) throws IOException {
        var settings = new Properties();
        try (var reader = Files.newBufferedReader(Path.of(file))) {
            settings.load(reader);
        }
        for (String setting : further) {
            String[] parts = setting.split("=", 2);
            settings.put(parts[0], parts[1]);
        }
        return settings;
    }
}
