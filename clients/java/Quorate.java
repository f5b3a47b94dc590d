// A client of Quorate's HTTP API, for Java 17 or later. Copy this file into your program, and add
// your package line. SPDX-License-Identifier: Apache-2.0

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.ByteArrayOutputStream;
import java.math.*;
import java.net.*;
import java.net.http.*;
import java.nio.*;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.*;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * A client that threads may share. JSON values are Map, List, String, Boolean, null, Number and
 * RawJson; numbers are read as Long, BigInteger or BigDecimal. Interrupt a thread to stop its call.
 */
public final class Quorate {
  /** Expected versions other than a stream's last version. */
  public static final long NO_STREAM = -1, ANY = -2, STREAM_EXISTS = -4;

  /** The settings of a client. */
  public static final class Options {
    private String token;
    private Supplier<String> renew;
    private long timeout = 30_000, tryTimeout = 3_000, silence = 45_000;
    private BiConsumer<QuorateException, String> onRetry = (error, url) -> {};

    public Options token(String token) { this.token = token; renew = null; return this; }
    /** The function is called for the first request, and again after a 401. */
    public Options token(Supplier<String> function) { renew = function; token = null; return this; }
    /** For a request with all its tries. */
    public Options timeout(Duration d) { timeout = d.toMillis(); return this; }
    /** For the first try of a request that is safe to repeat. */
    public Options tryTimeout(Duration d) { tryTimeout = d.toMillis(); return this; }
    /** After so long, follow takes a connection for dead. */
    public Options silence(Duration d) { silence = d.toMillis(); return this; }
    /** For your log: gets the error and the node's URL. */
    public Options onRetry(BiConsumer<QuorateException, String> f) { onRetry = f; return this; }
  }

  /** An event of a store. Its fields also have time, metadata, tags, incarnation and attempt. */
  public record Event(long position, String stream, long version, String id, String type, Object data,
      Map<String, Object> fields) {}

  public record Appended(long firstVersion, long version, long firstPosition, long position,
      boolean duplicate, List<String> ids) {}

  /** The JSON text of a value that is too deep, or of a number that is too long or out of range. */
  public record RawJson(String text) {}

  public interface Handler { void handle(Event event) throws Exception; }

  @SuppressWarnings("serial")
  public static final class QuorateException extends RuntimeException {
    private final Map<String, Object> details;
    private List<Map<String, Object>> events;

    private QuorateException(Map<String, Object> details, Throwable cause) {
      super(details.get("name") + ": " + details.get("description"), cause);
      this.details = details;
    }

    public int code() { return (int) number(details, "code"); }
    public String name() { return (String) details.get("name"); }
    public String description() { return (String) details.get("description"); }
    /** The stream's last version if an expected version failed, otherwise null. */
    public Long actualVersion() { return (Long) details.get("actual_version"); }
    /** The whole error as the node sent it. */
    public Map<String, Object> details() { return details; }
    /** Of an append: its events with their ids, to send again. */
    public List<Map<String, Object>> events() { return events; }
    private boolean passing() { return code() == 429 || code() == 503 || code() == 504; }
  }

  /** REPEAT is a write that is safe to repeat. A FETCH is tried without a deadline. */
  private enum Kind { READ, FETCH, REPEAT, ONCE }

  /** What the tries of one request have in common. */
  private static final class Tries {
    long deadline = Long.MAX_VALUE;
    int failures, node;
    boolean renewed;
    String token;
  }

  // The store looks for an append's ids before it reports these, so no earlier try was written.
  private static final Set<String> CONFLICTS = Set.of("wrong_expected_version", "condition_failed", "event_id_conflict");
  private static final long START = System.nanoTime();

  private final List<String> urls;
  private final Options options;
  private final HttpClient http;
  private final AtomicInteger node = new AtomicInteger();
  private String token;

  public Quorate(List<String> urls) { this(urls, new Options()); }

  /** The client uses the first URL until that node fails. */
  public Quorate(List<String> urls, Options options) {
    if (urls.isEmpty()) throw new IllegalArgumentException("urls must list at least one node");
    this.urls = urls.stream().map(url -> url.strip().replaceAll("/+$", "")).toList();
    this.urls.forEach(url -> HttpRequest.newBuilder(URI.create(url))); // refuses what is not an HTTP URL
    this.options = options;
    token = options.token;
    http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1)
        .connectTimeout(Duration.ofMillis(options.tryTimeout)).build();
  }

  public Appended append(String store, String stream, List<? extends Map<String, ?>> events) {
    return append(store, stream, events, ANY);
  }

  public Appended append(String store, String stream, List<? extends Map<String, ?>> events, long expectedVersion) {
    return append(store, stream, events, expectedVersion, List.of());
  }

  /** Appends atomically. Events without an id get one, so that retries never write twice. */
  public Appended append(String store, String stream, List<? extends Map<String, ?>> events,
      long expectedVersion, List<? extends Map<String, ?>> conditions) {
    List<Map<String, Object>> named = new ArrayList<>();
    for (Map<String, ?> event : events) {
      Map<String, Object> copy = new LinkedHashMap<>(event);
      copy.compute("id", (key, id) -> id == null || id.equals("") ? UUID.randomUUID().toString() : id);
      named.add(copy);
    }
    try {
      var reply = call(subject(store, "write.append." + name("stream", stream)),
          Map.of("events", named, "expected_version", expectedVersion, "conditions", conditions), Kind.REPEAT);
      return new Appended(number(reply, "first_version"), number(reply, "version"), number(reply, "first_position"),
          number(reply, "position"), Boolean.TRUE.equals(reply.get("duplicate")),
          named.stream().map(event -> (String) event.get("id")).toList());
    } catch (QuorateException error) {
      error.events = named;
      throw error;
    }
  }

  /**
   * Returns the events of a stream or of the store, and reads each page when it is needed. The
   * selection has "stream", or none, and fields of the request: query, after, from, a page's limit.
   */
  public Iterable<Event> read(String store, Map<String, ?> selection) {
    return () -> new Iterator<>() {
      final Map<String, Object> fields = new HashMap<>(selection);
      final Object stream = fields.remove("stream");
      final Deque<Event> events = new ArrayDeque<>();
      boolean end;

      @Override public boolean hasNext() {
        while (events.isEmpty() && !end) {
          var page = call(readSubject(store, selection), fields, Kind.READ);
          for (var event : objects(page.get("events"))) {
            event.put("incarnation", page.get("incarnation"));
            events.add(event(event));
          }
          end = Boolean.TRUE.equals(page.get("end"));
          fields.put(stream == null ? "after" : "from", page.get("next"));
          fields.put("incarnation", page.get("incarnation"));
        }
        return !events.isEmpty();
      }

      @Override public Event next() {
        if (!hasNext()) throw new NoSuchElementException();
        return events.remove();
      }
    };
  }

  /** Hands over past events and then new ones, until the thread is interrupted or the action throws. */
  public void follow(String store, Map<String, ?> selection, Consumer<Event> action) {
    Map<String, Object> fields = new HashMap<>(selection);
    fields.remove("stream");
    String subject = readSubject(store, selection), last = null;
    byte[] body = encode(fields);
    Tries tries = new Tries();
    boolean inAction = false;
    while (!stopped()) {
      choose(tries);
      var request = post(tries, subject, body).header("Accept", "text/event-stream");
      if (last != null) request.header("Last-Event-ID", last);
      try (Lines lines = new Lines(options.silence)) {
        var response = await(http.sendAsync(request.build(), info -> lines.attach()), options.silence);
        if (response.statusCode() != 200
            || !response.headers().firstValue("Content-Type").orElse("").startsWith("text/event-stream")) {
          throw refusal(response, decode(lines.rest()));
        }
        tries.renewed = false;
        Map<String, String> message = new HashMap<>();
        for (String line; !stopped() && (line = lines.next()) != null; ) {
          String[] field = line.split(":", 2);
          if (field.length == 2) message.put(field[0], field[1].trim());
          if (!line.isBlank()) continue;
          if ("error".equals(message.get("event"))) throw refusal(response, decode(message.get("data")));
          last = message.getOrDefault("id", last);
          if (message.containsKey("data")) {
            var event = object(Json.read(message.get("data")));
            event.put("incarnation", Json.read(last.split("-")[0]));
            tries.failures = 0;
            inAction = true;
            action.accept(event(event));
            inAction = false;
          }
          message.clear();
        }
        throw failure(504, "no_answer", "the node ended the stream", null);
      } catch (QuorateException error) {
        if (inAction || !retry(tries, error) && !stopped()) throw error;
      }
    }
  }

  public void consume(String store, String subscription, Handler handler) { consume(store, subscription, 10, handler); }

  /**
   * Calls the handler for each event of a subscription, until the thread is interrupted. An event is
   * acknowledged when the handler returns, and delivered again when it throws. A fetch gets at most
   * limit events.
   */
  public void consume(String store, String subscription, int limit, Handler handler) {
    UnaryOperator<String> subject = verb -> subject(store, "write.subscription." + verb + "." + name("subscription", subscription));
    while (!stopped()) {
      Map<String, Object> batch;
      try {
        batch = call(subject.apply("fetch"), Map.of("limit", limit, "wait_ms", 10_000L), Kind.FETCH);
      } catch (QuorateException error) {
        if (stopped()) return;
        throw error;
      }
      Object id = batch.get("id");
      var events = new ArrayDeque<>(objects(batch.get("events")));
      while (!events.isEmpty() && !stopped()) {
        var event = events.remove();
        List<Object> positions = List.of(event.get("position")), attempts = List.of(event.get("attempt"));
        try {
          handler.handle(event(event));
        } catch (Exception error) {
          if (error instanceof InterruptedException) Thread.currentThread().interrupt();
          ByteBuffer reason = ByteBuffer.allocate(256);
          UTF_8.newEncoder().encode(CharBuffer.wrap(error.toString()), reason, true);
          settle(subject.apply("nack"), Kind.REPEAT, Map.of("id", id, "positions", positions, "attempts", attempts,
              "reason", UTF_8.decode(reason.flip()).toString()));
          continue;
        }
        settle(subject.apply("ack"), Kind.REPEAT, Map.of("id", id, "positions", positions));
      }
      if (!events.isEmpty()) {
        settle(subject.apply("nack"), Kind.ONCE, Map.of("id", id, "unseen", true,
            "positions", events.stream().map(e -> e.get("position")).toList(),
            "attempts", events.stream().map(e -> e.get("attempt")).toList()));
      }
    }
  }

  /** Sends any request, such as "orders.read.info". A write is repeated only if it had no effect. */
  public Map<String, Object> request(String subject, Map<String, ?> body) {
    return call(subject, body, subject.matches("(?s)[^.]*\\.read\\..*") ? Kind.READ : Kind.ONCE);
  }

  /** Acks or nacks, also in a thread that is interrupted. After an outage the event is delivered again. */
  private void settle(String subject, Kind kind, Map<String, ?> body) {
    boolean interrupted = Thread.interrupted();
    try {
      call(subject, body, kind);
    } catch (QuorateException error) {
      if (stopped() && !interrupted && kind == Kind.REPEAT) settle(subject, kind, body);
      else if (!stopped() && !error.passing()) throw error;
    } finally {
      if (interrupted) Thread.currentThread().interrupt();
    }
  }

  private Map<String, Object> call(String subject, Map<String, ?> fields, Kind kind) {
    byte[] body = encode(fields);
    long wait = number(fields, "wait_ms"), patience = kind == Kind.ONCE ? options.timeout : options.tryTimeout;
    Tries tries = new Tries();
    if (kind != Kind.FETCH) tries.deadline = now() + options.timeout + wait;
    boolean unknown = false;
    try {
      while (true) {
        choose(tries);
        if (stopped()) throw failure(499, "interrupted", "the thread was interrupted", null);
        try {
          var response = await(http.sendAsync(post(tries, subject, body).build(), HttpResponse.BodyHandlers.ofString(UTF_8)),
              Math.min(patience + wait, Math.max(tries.deadline - now(), options.tryTimeout)));
          var reply = decode(response.body());
          if (response.statusCode() == 200 && reply.containsKey("type") && reply.get("error") == null) return reply;
          throw refusal(response, reply);
        } catch (QuorateException error) {
          unknown |= error.code() == 504 && (kind == Kind.REPEAT || kind == Kind.ONCE);
          if (error.getCause() instanceof TimeoutException) patience = Math.min(2 * patience, options.timeout);
          if (unknown && kind == Kind.ONCE || !stopped() && !retry(tries, error)) throw error;
        }
      }
    } catch (QuorateException error) {
      if (!unknown || CONFLICTS.contains(error.name())) throw error;
      throw failure(504, "outcome_unknown", subject + " may or may not take effect: " + error.getMessage(), error);
    }
  }

  /** Chooses the node and the token of the next try. */
  private synchronized void choose(Tries tries) {
    try {
      if (token == null && options.renew != null) token = options.renew.get();
    } catch (RuntimeException cause) {
      throw failure(401, "unauthorized", "the token function failed: " + cause, cause);
    }
    tries.token = token;
    tries.node = node.get();
    if (token != null && !token.strip().matches("[ -~]*")) { // HttpRequest's exception would quote it
      if (options.renew != null) token = null;
      throw failure(401, "unauthorized", "the token has a line break or another invalid character", null);
    }
  }

  /** Reports whether another try may help, after the pause that it needs. */
  private boolean retry(Tries tries, QuorateException error) {
    if (error.code() == 401 && options.renew != null) {
      synchronized (this) {
        if (Objects.equals(token, tries.token)) token = null;
      }
      return !tries.renewed && (tries.renewed = true);
    }
    if (!error.passing() || stopped()) return false;
    tries.renewed = false;
    node.compareAndSet(tries.node, (tries.node + 1) % urls.size());
    long backoff = Math.min(50L << Math.min(tries.failures++, 5), 1000);
    long pause = Math.max(ThreadLocalRandom.current().nextLong(backoff / 2, backoff), number(error.details, "retry_after_ms"));
    if (now() + pause >= tries.deadline) return false;
    options.onRetry.accept(error, urls.get(tries.node));
    try {
      Thread.sleep(pause);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    return true;
  }

  private HttpRequest.Builder post(Tries tries, String subject, byte[] body) {
    if (!UTF_8.newEncoder().canEncode(subject)) throw failure(400, "bad_name", "a name has half of a surrogate pair", null);
    URI uri = URI.create(urls.get(tries.node) + "/v1/" + URLEncoder.encode(subject, UTF_8).replace("+", "%20"));
    var request = HttpRequest.newBuilder(uri).header("Content-Type", "application/json")
        .POST(HttpRequest.BodyPublishers.ofByteArray(body));
    return tries.token == null || tries.token.isBlank() ? request : request.header("Authorization", "Bearer " + tries.token.strip());
  }

  private static <T> T await(Future<T> future, long ms) {
    try {
      return future.get(ms, MILLISECONDS);
    } catch (ExecutionException e) {
      boolean unsent = e.getCause() instanceof ConnectException || e.getCause() instanceof HttpConnectTimeoutException;
      for (Throwable cause = e; cause != null; cause = cause.getCause()) unsent |= cause instanceof CertificateException;
      throw failure(unsent ? 503 : 504, unsent ? "unreachable" : "no_answer", e.getCause().toString(), e.getCause());
    } catch (TimeoutException | InterruptedException e) {
      future.cancel(true);
      if (e instanceof InterruptedException) Thread.currentThread().interrupt();
      throw failure(504, "no_answer", e.toString(), e);
    }
  }

  /** The lines of a response. The JDK's own InputStream has no time-out and ignores interrupts. */
  private static final class Lines implements Flow.Subscriber<List<ByteBuffer>>, AutoCloseable {
    private final CompletableFuture<Flow.Subscription> subscription = new CompletableFuture<>();
    private final BlockingQueue<List<ByteBuffer>> received = new LinkedBlockingQueue<>(); // empty: the end
    private final Deque<ByteBuffer> buffers = new ArrayDeque<>();
    private final ByteArrayOutputStream line = new ByteArrayOutputStream();
    private final long silence;

    Lines(long silence) { this.silence = silence; }
    @Override public void onSubscribe(Flow.Subscription s) { subscription.complete(s); }
    @Override public void onNext(List<ByteBuffer> item) { received.add(item.isEmpty() ? List.of(ByteBuffer.allocate(0)) : item); }
    @Override public void onError(Throwable error) { onComplete(); }
    @Override public void onComplete() { received.add(List.of()); }
    @Override public void close() { subscription.thenAccept(Flow.Subscription::cancel); }

    /** Subscribes as soon as there is a body, so that close also ends a response that arrives after an interrupt. */
    HttpResponse.BodySubscriber<Flow.Publisher<List<ByteBuffer>>> attach() {
      var body = HttpResponse.BodySubscribers.ofPublisher();
      body.getBody().thenAccept(publisher -> publisher.subscribe(this));
      return body;
    }

    /** Returns the next complete line, or null when the response ends or falls silent. */
    String next() {
      for (line.reset(); !buffers.isEmpty() || receive(); buffers.remove()) {
        for (ByteBuffer buffer = buffers.element(); buffer.hasRemaining(); ) {
          byte b = buffer.get();
          if (b == '\n') return line.toString(UTF_8);
          line.write(b);
        }
      }
      return null;
    }

    String rest() {
      StringBuilder text = new StringBuilder();
      for (String s; (s = next()) != null; ) text.append(s);
      return text + line.toString(UTF_8);
    }

    private boolean receive() {
      subscription.thenAccept(s -> s.request(1));
      try {
        return buffers.addAll(Objects.requireNonNullElse(received.poll(silence, MILLISECONDS), List.of()));
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
        return false;
      }
    }
  }

  private static QuorateException failure(long code, String name, String description, Throwable cause) {
    return new QuorateException(new HashMap<>(Map.of("code", code, "name", name, "description", description)), cause);
  }

  /** Returns the error in a reply. A proxy's 5xx does not say whether a node got the request. */
  private static QuorateException refusal(HttpResponse<?> response, Map<String, Object> reply) {
    if (reply.containsKey("type") && reply.get("error") instanceof Map<?, ?> e && e.get("name") instanceof String) {
      return new QuorateException(object(e), null);
    }
    int status = response.statusCode();
    boolean refused = status >= 300 && status < 500;
    var error = failure(refused ? status : 504, refused ? "http_error" : "no_answer", "HTTP " + status + " without a node's reply", null);
    response.headers().firstValue("Retry-After").filter(s -> s.matches("\\d{1,9}"))
        .ifPresent(s -> error.details.put("retry_after_ms", 1000 * Long.parseLong(s)));
    return error;
  }

  private static byte[] encode(Map<String, ?> fields) {
    byte[] body = Json.write(fields).getBytes(UTF_8);
    if (body.length > 4 << 20) throw failure(413, "payload_too_large", "the request has more than 4 MiB", null);
    return body;
  }

  private static Map<String, Object> decode(String body) {
    try {
      return body != null && Json.read(body) instanceof Map<?, ?> reply ? object(reply) : Map.of();
    } catch (IllegalArgumentException notJson) {
      return Map.of();
    }
  }

  private static String name(String what, Object name) {
    if (name instanceof String s) return s;
    throw failure(400, "bad_name", "the " + what + " name is " + name + "; it must be a string", null);
  }

  private static String subject(String store, String rest) {
    if (name("store", store).contains(".")) throw failure(400, "bad_name", "the store name " + store + " has a dot", null);
    return store + "." + rest;
  }

  private static String readSubject(String store, Map<String, ?> selection) {
    Object stream = selection.get("stream");
    if (stream != null) return subject(store, "read.stream." + name("stream", stream));
    return subject(store, selection.get("query") != null ? "read.query" : "read.all");
  }

  private static Event event(Map<String, Object> e) {
    return new Event(number(e, "position"), (String) e.get("stream"), number(e, "version"), (String) e.get("id"),
        (String) e.get("type"), e.get("data"), e);
  }

  @SuppressWarnings("unchecked")
  private static Map<String, Object> object(Object value) { return (Map<String, Object>) value; }
  @SuppressWarnings("unchecked")
  private static List<Map<String, Object>> objects(Object value) { return value == null ? List.of() : (List<Map<String, Object>>) value; }
  private static long number(Map<String, ?> object, String key) { return object.get(key) instanceof Number n ? n.longValue() : 0; }
  private static long now() { return (System.nanoTime() - START) / 1_000_000; }
  private static boolean stopped() { return Thread.currentThread().isInterrupted(); }

  /** Reads and writes JSON. Both throw IllegalArgumentException for what is not JSON. */
  public static final class Json {
    private static final int MAX_DEPTH = 200, MAX_DIGITS = 4300; // beyond these, a value is a RawJson
    private static final Pattern NUMBER = Pattern.compile("-?\\d+(\\.\\d+)?([eE][+-]?\\d+)?");

    private final String text;
    private int at;

    private Json(String text) { this.text = text; }

    public static Object read(String text) {
      Json json = new Json(text);
      try {
        Object value = json.value(0);
        if (text.substring(json.at).isBlank()) return value;
      } catch (IndexOutOfBoundsException | NumberFormatException e) {
        // reported below
      }
      throw json.invalid();
    }

    /** A Map without an order is sorted, so that a retry from another JVM has the same data. */
    public static String write(Object value) { return write(new StringBuilder(), value).toString(); }

    private static StringBuilder write(StringBuilder out, Object value) {
      String comma = "";
      if (value instanceof Map<?, ?> map) {
        out.append('{');
        for (var entry : (map instanceof LinkedHashMap || map instanceof SortedMap ? map : new TreeMap<>(map)).entrySet()) {
          write(write(out.append(comma), entry.getKey().toString()).append(':'), entry.getValue());
          comma = ",";
        }
        return out.append('}');
      }
      if (value instanceof Collection<?> list) {
        out.append('[');
        for (Object item : list) {
          write(out.append(comma), item);
          comma = ",";
        }
        return out.append(']');
      }
      if (value instanceof CharSequence s) {
        out.append('"');
        s.codePoints().forEach(c -> {
          if (c < ' ' || c >= 0xd800 && c <= 0xdfff) out.append("\\u").append(HexFormat.of().toHexDigits((char) c));
          else out.append(c == '"' || c == '\\' ? "\\" : "").appendCodePoint(c);
        });
        return out.append('"');
      }
      if (value instanceof RawJson raw) return out.append(raw.text());
      if (value instanceof BigDecimal) return out.append(value);
      if (value instanceof Number) return out.append(new BigDecimal(value.toString())); // refuses NaN
      if (value == null || value instanceof Boolean) return out.append(value);
      throw new IllegalArgumentException("not a JSON value: " + value.getClass().getName());
    }

    private Object value(int depth) {
      if (take('"')) return string();
      if (depth == MAX_DEPTH && "[{".indexOf(text.charAt(at)) >= 0) return raw();
      if (take('{')) {
        Map<String, Object> map = new LinkedHashMap<>();
        while (!take('}')) {
          if (!map.isEmpty() && !take(',') || !take('"')) throw invalid();
          String key = string();
          if (!take(':')) throw invalid();
          map.put(key, value(depth + 1));
        }
        return map;
      }
      if (take('[')) {
        List<Object> list = new ArrayList<>();
        while (!take(']')) {
          if (!list.isEmpty() && !take(',')) throw invalid();
          list.add(value(depth + 1));
        }
        return list;
      }
      int start = at;
      while (at < text.length() && ",]} \t\r\n".indexOf(text.charAt(at)) < 0) at++;
      String word = text.substring(start, at);
      if (word.equals("null")) return null;
      if (word.equals("true") || word.equals("false")) return Boolean.valueOf(word);
      if (!NUMBER.matcher(word).matches()) throw invalid();
      if (word.length() > MAX_DIGITS) return new RawJson(word); // converting it takes quadratic time
      try {
        if (Stream.of(".", "e", "E").anyMatch(word::contains)) return new BigDecimal(word);
      } catch (NumberFormatException outOfRange) {
        return new RawJson(word);
      }
      BigInteger n = new BigInteger(word);
      return n.bitLength() < 64 ? (Object) n.longValue() : n;
    }

    /** Takes an array or an object without recursion. */
    private RawJson raw() {
      int start = at, open = 0;
      do {
        switch (text.charAt(at++)) {
          case '"' -> string();
          case '[', '{' -> open++;
          case ']', '}' -> open--;
          default -> {}
        }
      } while (open > 0);
      return new RawJson(text.substring(start, at));
    }

    private String string() {
      StringBuilder s = new StringBuilder();
      for (char c; (c = text.charAt(at++)) != '"'; s.append(c)) {
        if (c != '\\') continue;
        c = text.charAt(at++);
        c = c == 'u' ? (char) HexFormat.fromHexDigits(text, at, at += 4) : "\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(c));
      }
      return s.toString();
    }

    private boolean take(char c) {
      while (" \t\r\n".indexOf(text.charAt(at)) >= 0) at++;
      if (text.charAt(at) != c) return false;
      at++;
      return true;
    }

    private IllegalArgumentException invalid() { return new IllegalArgumentException("not JSON at offset " + at); }
  }
}
