// Starts a real node for a test. The jar has this class in the package io.quorate.
// SPDX-License-Identifier: Apache-2.0

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.regex.Pattern;

/** A node with ports and files of its own. Closing it ends the node and deletes the files, as the JVM's exit does. */
public final class LocalNode implements AutoCloseable {
  private static final int PATIENCE = 60, TRIES = 10;
  private static final Pattern ADDRESSES = Pattern.compile("(?s)NATS_URL=(\\S+)\n.*QUORATE_API=(\\S+)\n");

  private final Path folder = Files.createTempDirectory("quorate-");
  private Process process;
  private String server, url;
  private Quorate client;

  private LocalNode() throws IOException { Runtime.getRuntime().addShutdownHook(new Thread(this::close)); }

  /** Starts the program that QUORATE_BIN names, or quorate in the PATH. */
  public static LocalNode start() {
    String program = System.getenv().getOrDefault("QUORATE_BIN", "");
    return start(program.isEmpty() ? "quorate" : program);
  }

  public static LocalNode start(String program) {
    for (int tries = 1; ; tries++) {
      LocalNode node = null;
      try {
        node = new LocalNode();
        if (node.serves(program)) return node;
        String said = node.read("log");
        if (tries == TRIES || !said.contains("in use")) throw new IllegalStateException("quorate dev does not start: " + said);
      } catch (IOException e) {
        throw new UncheckedIOException(e.getMessage() + "; put quorate into the PATH, or set QUORATE_BIN", e);
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
        throw new IllegalStateException("interrupted while quorate dev was starting", e);
      } finally {
        if (node != null && node.client == null) node.close();
      }
    }
  }

  private boolean serves(String program) throws IOException, InterruptedException {
    // The node ends with its standard input, and so with this process, even if that is killed.
    var command = new ProcessBuilder(program, "dev", "--nodes=1", "--data=" + folder, "--log-level=warn", "--until-eof",
        "--port-offset=" + ThreadLocalRandom.current().nextInt(29_000, 50_000));
    command.environment().keySet().removeIf(name -> name.startsWith("QUORATE_"));
    process = command.redirectOutput(ProcessBuilder.Redirect.DISCARD).redirectError(folder.resolve("log").toFile()).start();
    for (int waits = 0; waits < 100 * PATIENCE && !process.waitFor(10, TimeUnit.MILLISECONDS); waits++) {
      var found = ADDRESSES.matcher(read("env")); // it is written when the node serves
      if (!found.find()) continue;
      server = found.group(1);
      url = found.group(2);
      client = new Quorate(List.of(url));
      return true;
    }
    return false;
  }

  private String read(String file) throws IOException {
    return Files.exists(folder.resolve(file)) ? new String(Files.readAllBytes(folder.resolve(file)), UTF_8) : "";
  }

  public Quorate client() { return client; }

  /** Returns the address of the HTTP API. */
  public String url() { return url; }

  /** Returns the address for the commands of quorate, as in their flag --server. */
  public String server() { return server; }

  /** Creates a store with a name of its own, and returns that. */
  public String createStore() { return createStore("test-" + UUID.randomUUID()); }

  public String createStore(String name) {
    client.request("config.write.put." + name, Map.of());
    return name;
  }

  @Override public synchronized void close() {
    if (process != null) process.destroyForcibly().onExit().join();
    if (!Files.exists(folder)) return;
    try (var files = Files.walk(folder)) {
      for (Path file : files.sorted(Comparator.reverseOrder()).toList()) Files.delete(file);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }
}
