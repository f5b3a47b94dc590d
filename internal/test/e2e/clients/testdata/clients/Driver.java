import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;

/** Carries out the commands of clientdriver_test.go, which describes them. */
public record Driver(Map<String, Object> command) {
  static final Map<Object, Quorate> clients = new ConcurrentHashMap<>();
  static final Map<Object, Thread> threads = new ConcurrentHashMap<>();
  static final Map<Object, CompletableFuture<Void>> releases = new ConcurrentHashMap<>();
  static final Map<Object, Quorate.QuorateException> errors = new ConcurrentHashMap<>();
  static final PrintStream out = new PrintStream(System.out, true, UTF_8);

  @SuppressWarnings("unchecked")
  public static void main(String[] args) {
    Thread.setDefaultUncaughtExceptionHandler((thread, e) -> { e.printStackTrace(); System.exit(1); });
    new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> {
      Driver driver = new Driver((Map<String, Object>) Quorate.Json.read(line));
      Thread thread = new Thread(driver::serve);
      threads.put(driver.get("call"), thread);
      releases.put(driver.get("call"), new CompletableFuture<>());
      thread.start();
    });
    System.exit(0);
  }

  void serve() {
    try {
      say("done", true, "result", run(clients.get(get("client", 0L))));
    } catch (Quorate.QuorateException e) {
      errors.put(get("call"), e);
      say("done", true, "unsent", e.events(), "error",
          map("code", e.code(), "name", e.name(), "description", e.description(), "actual_version", e.actualVersion()));
    }
  }

  Object run(Quorate q) {
    switch (this.<String>get("op")) {
      case "new" -> {
        var options = new Quorate.Options().token(this.<String>get("token")).onRetry((e, url) -> say("retry", url));
        List<String> tokens = get("tokens");
        if (tokens != null) options.token(() -> {
          String token = tokens.remove(0);
          if (token.equals("fails")) throw new IllegalStateException();
          if (token.equals("hangs")) say("event", map("position", 1));
          return token.equals("hangs") ? new CompletableFuture<String>().join() : token;
        });
        if (get("trace") instanceof String parent) options.trace(op -> new Quorate.Span() {
          public Map<String, String> headers() { return Map.of("traceparent", parent); }

          @SuppressWarnings("unchecked")
          public void end(String error) {
            var span = (Map<String, Object>) Quorate.Json.read(Quorate.Json.write(op));
            span.put("failed", error != null);
            say("span", span);
          }
        });
        if (get("timeout") instanceof Long ms) options.timeout(Duration.ofMillis(ms));
        if (get("try_timeout") instanceof Long ms) options.tryTimeout(Duration.ofMillis(ms));
        if (get("silence") instanceof Long ms) options.silence(Duration.ofMillis(ms));
        clients.put(get("call"), new Quorate(get("urls"), options));
      }
      case "append" -> {
        var a = q.append(get("store"), get("stream"), get("events"), get("expected", Quorate.ANY), get("conditions", List.of()));
        return map("first_version", a.firstVersion(), "version", a.version(), "first_position", a.firstPosition(),
            "position", a.position(), "duplicate", a.duplicate(), "ids", a.ids());
      }
      case "request" -> {
        return q.request(get("subject"), get("body", Map.of()));
      }
      case "read" -> {
        long take = get("take", 0L);
        for (var event : q.read(get("store"), get("selection", Map.of()))) {
          report(event);
          if (--take == 0) break;
        }
      }
      case "follow" -> q.follow(get("store"), get("selection", Map.of()), this::report);
      case "update", "decide" -> {
        String stream = get("stream");
        var decision = new Quorate.Decision<Long>(() -> 0L, (count, event) -> count + 1, count -> {
          say("event", map("position", count));
          hold();
          return count >= this.<Long>get("most") ? List.of()
              : List.of(map("type", "Counted", "id", get("id"), "data", count, "tags", List.of(stream)));
        }, get("attempts", 30L).intValue(), get("incarnation", 0L));
        return get("op").equals("update") ? q.update(get("store"), stream, decision)
            : q.decide(get("store"), Map.of("items", List.of(Map.of("tags", List.of(stream)))), stream, decision);
      }
      case "consume" -> {
        long[] failures = {get("failures", 0L)};
        var options = new Quorate.ConsumeOptions().erasures(get("erasures", false)).onError((error, event) -> {});
        if (get("create") != null) options.create(get("create"));
        q.consume(get("store"), get("subscription"), options, m -> {
          var event = m.event();
          report(event);
          if (event.type().equals("Waits")) hold();
          if (event.type().equals("Last")) Thread.currentThread().interrupt();
          if (event.type().equals("Fails") && failures[0]-- > 0) throw new IOException("\u20ac".repeat(200));
          if (event.type().equals("Parks")) return m.park("no use");
          boolean early = event.type().equals("Later") && !event.fields().containsKey("due");
          return early ? m.later(Duration.ofMillis((Long) event.data())) : m.ack();
        });
      }
      case "resend" -> {
        return q.resend(errors.get(get("target")));
      }
      case "release" -> releases.get(get("target")).complete(null);
      case "stop" -> threads.get(get("target")).interrupt();
      default -> throw new IllegalArgumentException(command.toString());
    }
    return null;
  }

  void hold() { if (get("hold", false)) releases.get(get("call")).join(); }

  void report(Quorate.Event e) {
    var fields = new HashMap<>(e.fields());
    fields.putAll(map("position", e.position(), "stream", e.stream(), "version", e.version(), "id", e.id(), "type", e.type()));
    if (e.data() != null) fields.put("data", e.data());
    say("event", fields);
  }

  void say(Object... pairs) {
    var fields = map(pairs);
    fields.put("call", get("call"));
    out.println(Quorate.Json.write(fields));
  }

  <T> T get(String key) { return get(key, null); }

  @SuppressWarnings("unchecked")
  <T> T get(String key, T otherwise) { return (T) command.getOrDefault(key, otherwise); }

  static Map<String, Object> map(Object... pairs) {
    Map<String, Object> map = new HashMap<>();
    for (int i = 0; i < pairs.length; i += 2) map.put((String) pairs[i], pairs[i + 1]);
    return map;
  }
}
