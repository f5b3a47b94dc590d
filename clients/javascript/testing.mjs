// Starts a real node for a test. testing.d.mts has the types. SPDX-License-Identifier: Apache-2.0

import { spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Quorate } from "./quorate.mjs";

const PATIENCE = 60e3, TRIES = 10;
const running = new Set();

export async function startQuorate({ bin = process.env.QUORATE_BIN || "quorate", ...others } = {}) {
  for (const name in others) throw new TypeError(`startQuorate has no option ${name}; it has: bin`);
  for (let tries = 1; ; tries++) {
    const node = new NodeProcess(bin);
    try {
      const { server, url } = await node.addresses(), client = new Quorate(url);
      const createStore = async (name = `test-${randomUUID()}`) => {
        await client.request(`config.write.put.${name}`);
        return name;
      };
      return { client, url, server, createStore, stop: () => node.stop(), [Symbol.asyncDispose]: () => node.stop() };
    } catch (error) {
      await node.stop();
      if (tries === TRIES || !/in use/.test(error.message)) throw error;
    }
  }
}

class NodeProcess {
  #dir = mkdtempSync(join(tmpdir(), "quorate-")); #child; #ended; #said = ""; #problem;

  constructor(bin) {
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("QUORATE_")));
    // The node ends with its standard input, and so with this process, even if that is killed.
    this.#child = spawn(bin, ["dev", "--nodes=1", `--data=${this.#dir}`, `--port-offset=${randomInt(29e3, 50e3)}`,
      "--log-level=warn", "--until-eof"], { env, stdio: ["pipe", "ignore", "pipe"] });
    this.#child.stderr.on("data", (text) => { this.#said = (this.#said + text).slice(-4000); });
    this.#ended = new Promise((resolve) => {
      this.#child.on("error", (error) => resolve(`${error.message}; put quorate into the PATH, or set QUORATE_BIN`));
      this.#child.on("close", () => resolve(`quorate dev has ended: ${this.#said}`));
    }).then((problem) => { this.#problem = problem; });
    if (!running.size) process.on("exit", killAll);
    running.add(this);
  }

  async addresses() {
    for (const deadline = Date.now() + PATIENCE; !this.#problem && Date.now() < deadline; await sleep(10)) {
      let text = "";
      try { text = readFileSync(join(this.#dir, "env"), "utf8"); } catch { /* it is written when the node serves */ }
      const [, server, url] = /NATS_URL=(\S+)\n[^]*QUORATE_API=(\S+)\n/.exec(text) ?? [];
      if (!url) continue;
      for (const handle of [this.#child, this.#child.stdin, this.#child.stderr]) handle.unref(); // a test need not call stop
      return { server, url };
    }
    throw new Error(this.#problem ?? `quorate dev does not start: ${this.#said}`);
  }

  async stop() {
    for (const handle of [this.#child, this.#child.stderr]) handle.ref();
    this.#child.kill("SIGKILL");
    await this.#ended;
    this.kill();
  }

  kill() {
    this.#child.kill("SIGKILL");
    rmSync(this.#dir, { recursive: true, force: true, maxRetries: 3 });
    running.delete(this);
    if (!running.size) process.off("exit", killAll);
  }
}

function killAll() {
  for (const node of running) node.kill();
}
