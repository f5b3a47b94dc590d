import io.quorate.*;
import java.math.BigDecimal;
import java.time.*;
import java.util.*;

/** Checks what is particular to the client for Java. */
public class Checks {
  enum Name { AUDIT; @Override public String toString() { return "other"; } }

  private record Line(Name name, BigDecimal price, Optional<String> note) {}

  public static void main(String[] args) {
    var midnight = OffsetDateTime.parse("2020-01-02T00:00+01:00");
    equal(Quorate.Json.write(List.of(new Line(Name.AUDIT, new BigDecimal("0.10"), Optional.empty()), Set.of(2, 1), new int[] {3}, midnight)),
        "[{\"name\":\"AUDIT\",\"price\":0.10,\"note\":null},[1,2],[3],\"2020-01-02T00:00:00+01:00\"]");
    for (Object value : List.of(Double.NaN, new byte[1], new Object())) fails(() -> Quorate.Json.write(value), "");
    equal(Quorate.Json.write(Map.of(Name.AUDIT, Map.of(7, 1))), "{\"other\":{\"7\":1}}");
    equal(Quorate.Json.write(Map.of(new BigDecimal("1.00"), 1, new BigDecimal("1.0"), 2)), "{\"1.0\":2,\"1.00\":1}");
    equal(Quorate.Json.write(Map.of(Locale.UK, Map.of(10, 1, 9, 2), Locale.FRANCE, 0)), "{\"en_GB\":{\"9\":2,\"10\":1},\"fr_FR\":0}");
    fails(() -> Quorate.Json.write(new LinkedHashMap<>(Map.of(new Object(), 1))), "not a JSON key");
    equal(Quorate.Json.write(new HashSet<>(List.of(DayOfWeek.values()))),
        Quorate.Json.write(Arrays.stream(DayOfWeek.values()).map(Enum::name).sorted().toList()));
    fails(() -> new Quorate.ConsumeOptions().create(Map.of("backoff", 1)), "no setting backoff");
    try (var node = LocalNode.start()) {
      var q = node.client();
      String store = node.createStore();
      var id = UUID.randomUUID();
      equal(q.append(store, "o", List.of(Map.of("type", "OrderPlaced", "id", id, "time", midnight))).ids(), List.of(id.toString()));
      fails(() -> q.read(store, Collections.singletonMap("stream", null)).iterator().hasNext(), "bad_name");
      Orders.pay(q, store, "o");
      Orders.pay(q, store, "o");
      Orders.takeName(q, store, "ada");
      fails(() -> Orders.takeName(q, store, "ada"), "is taken");
      equal(q.request(store + ".read.info", Map.of()).get("last_position"), 3L);
      equal(Quorate.Json.write(Collections.unmodifiableSet(new LinkedHashSet<>(List.of(2, 1)))), "[2,1]");
      // An Error of the handler is the event's failure, and so is an interrupt that is not from the consumer's stop.
      var options = new Quorate.ConsumeOptions().create(Map.of("max_attempts", 1)).onError((error, m) -> {});
      q.consume(store, "w", options, m -> {
        if (m.event().position() == 1) throw new StackOverflowError();
        options.create(Map.of());
        if (m.event().position() == 2) throw new InterruptedException();
        Thread.currentThread().interrupt();
        return m.ack();
      });
      equal(Thread.interrupted(), true);
      equal(q.request(store + ".read.subscription.w", Map.of()).get("parked"), 2L);
      // A stop uses no attempt.
      q.append(store, "stop", List.of(Map.of("type", "A")));
      q.consume(store, "w", event -> { throw new InterruptedException(); });
      equal(Thread.interrupted(), true);
      equal(q.request(store + ".read.subscription.w", Map.of()).get("parked"), 2L);
      fails(() -> q.append(store, "p", List.of(Map.of("type", "A")), Quorate.ANY, List.of(), -1), "bad_request");
      var reporting = new Quorate.ConsumeOptions().create(Map.of()).limit(1).onError((error, m) -> { throw (RuntimeException) error; });
      fails(() -> q.consume(store, "changed", reporting, m -> {
        q.request(store + ".write.subscription.update.changed", Map.of("description", "other"));
        return m.ack();
      }), "settings_changed");
      equal(q.append(store, "p", List.of(Map.of("type", "A", "id", Optional.empty()))).ids().get(0).length(), 36);
      // A node's warning is logged once from replies, and each time from a stream.
      var logger = java.util.logging.Logger.getLogger("quorate");
      var warnings = new Vector<String>();
      logger.setFilter(record -> !warnings.add(record.getMessage().replaceAll(".*(no wildcards|empty list|been removed|first events).*", "$1")));
      for (String prefix : List.of("a*", "b*")) q.request(store + ".read.streams", Map.of("prefix", prefix));
      var query = Map.of("items", List.of(Map.of("types", List.of(), "stream_prefixes", List.of("o"))));
      fails(() -> q.follow(store, Map.of("query", query), event -> { throw new IllegalStateException("enough"); }), "enough");
      fails(() -> q.follow(store, Map.of("query", query), event -> { throw new IllegalStateException("enough"); }), "enough");
      equal(warnings, List.of("no wildcards", "empty list", "empty list"));
      warnings.clear();
      q.append(store, "cut", Collections.nCopies(4, Map.of("type", "A")));
      var cut = q.read(store, Map.of("stream", "cut", "limit", 1)).iterator();
      cut.next();
      q.request(store + ".write.truncate.cut", Map.of("before", 2));
      equal(cut.next().version(), 2L);
      q.request(store + ".write.truncate.cut", Map.of("before", 4));
      equal(cut.hasNext() || q.read(store, Map.of("stream", "cut", "from", 1)).iterator().hasNext(), false);
      q.update(store, "cut", new Quorate.Decision<Integer>(() -> 0, (n, event) -> n + 1, n -> List.of()));
      equal(warnings, List.of("been removed", "been removed", "been removed", "first events"));
      // An event that does not come again is reported if a stop cuts its handler off.
      warnings.clear();
      q.request(store + ".write.subscription.create.none", Map.of("ack", "none", "max_in_flight", 1));
      q.consume(store, "none", event -> { throw new InterruptedException(); });
      equal(Thread.interrupted(), true);
      equal(warnings, List.of("none, event 1 of " + store));
      logger.setFilter(null);
      // A handler that hangs is reported while it runs.
      var reported = new java.util.concurrent.CountDownLatch(1);
      var impatient = new Quorate.ConsumeOptions().create(Map.of("ack_wait_ms", 1)).onError((error, m) -> {
        if (!error.getMessage().contains("slow_handler")) return;
        reported.countDown();
        throw (RuntimeException) error;
      });
      fails(() -> q.consume(store, "hangs", impatient, m -> { reported.await(); return m.ack(); }), "slow_handler");
      // A client keeps its token, and calls a token function in the caller's thread.
      var shared = new Quorate.Options();
      var without = new Quorate(List.of(node.url()), shared);
      var caller = Thread.currentThread();
      var first = new Quorate(List.of(node.url()), shared.token(() -> Thread.currentThread() == caller ? "" : "wrong"));
      shared.token(() -> "another");
      equal(first.request(store + ".read.info", Map.of()).get("store"), store);
      fails(() -> without.request(store + ".read.info", Map.of()), "unauthorized");
    }
    System.out.println("ok");
  }

  static void equal(Object got, Object want) { if (!got.equals(want)) throw new AssertionError(got + " is not " + want); }

  static void fails(Runnable call, String text) {
    try {
      call.run();
    } catch (RuntimeException e) {
      if (e.getMessage().contains(text)) return;
      throw e;
    }
    throw new AssertionError("no error with " + text);
  }
}
