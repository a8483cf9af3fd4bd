import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

// The Java client, with the default settings of the JVM. clients_test.go describes its input and output.
public class Fetch {
    static final HttpClient client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    public static void main(String[] args) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            Duration timeout = Duration.ofSeconds(Long.parseLong(words[0]));
            for (int i = 1; i < words.length; i++) {
                String url = words[i];
                threads.execute(() -> System.out.println(url + " " + fetch(url, timeout)));
            }
        }
        System.exit(0);
    }

    static String fetch(String url, Duration timeout) {
        try {
            var response = client.send(HttpRequest.newBuilder(URI.create(url)).timeout(timeout).build(), HttpResponse.BodyHandlers.discarding());
            return response.statusCode() + " " + response.headers().firstValue("Region").orElse("");
        } catch (Exception e) {
            return "0 " + e;
        }
    }
}
