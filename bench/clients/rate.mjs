// rate.mjs HOST:PORT CALLERS PAIRS prints the client's rate of appends, divided by that of fetch, for each pair.
import { randomUUID } from "node:crypto";
import { Quorate } from "../../clients/javascript/quorate.mjs";

const [address, callers, pairs] = process.argv.slice(2), q = new Quorate(`http://${address}`);
const event = { type: "Benchmarked", data: { text: "x".repeat(245) } };

const client = (stream) => q.append("b0", stream, [event]);

async function bare(stream) {
  const body = JSON.stringify({ events: [{ ...event, id: randomUUID() }] });
  const response = await fetch(`http://${address}/v1/b0.write.append.${stream}`,
    { method: "POST", headers: { "Content-Type": "application/json" }, body });
  if (!(await response.json()).position) throw new Error(`status ${response.status}`);
}

async function rate(append) {
  const began = performance.now();
  let count = 0;
  await Promise.all(Array.from({ length: callers }, async (_, i) => {
    for (; performance.now() < began + 1000; count++) await append(`w${i}`);
  }));
  return count / (performance.now() - began);
}

for (let pair = 0; pair <= pairs; pair++) {
  const [a, b] = pair % 2 ? [client, bare] : [bare, client], ratio = (await rate(a)) / (await rate(b));
  if (pair) console.log(a === client ? ratio : 1 / ratio); // the first pair is a warm-up
}
