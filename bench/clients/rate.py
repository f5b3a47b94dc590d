"""rate.py HOST:PORT CALLERS PAIRS prints the client's rate of appends, divided by that of streams, for each pair."""
import asyncio
import json
import pathlib
import re
import sys
import time
import uuid

sys.path.insert(0, str(pathlib.Path(__file__).parents[2] / "clients/python"))
from quorate import AsyncQuorate

address, callers, pairs = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
event = {"type": "Benchmarked", "data": {"text": "x" * 245}}


async def rate(append):
    async def caller(i):
        count = 0
        while time.monotonic() < began + 1:
            await append(i)
            count += 1
        return count

    began = time.monotonic()
    return sum(await asyncio.gather(*map(caller, range(callers)))) / (time.monotonic() - began)


async def main():
    q, connections = AsyncQuorate(f"http://{address}"), [await asyncio.open_connection(*address.split(":")) for _ in range(callers)]

    async def client(i):
        await q.append("b0", f"w{i}", [event])

    async def bare(i):
        (reader, writer), body = connections[i], json.dumps({"events": [{**event, "id": uuid.uuid4().hex}]})
        writer.write(f"POST /v1/b0.write.append.w{i} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\n"
                     f"Content-Length: {len(body)}\r\n\r\n{body}".encode())
        length = re.search(rb"Content-Length: (\d+)", await reader.readuntil(b"\r\n\r\n"))[1]
        assert json.loads(await reader.readexactly(int(length)))["position"]

    for pair in range(pairs + 1):
        rates = {append: await rate(append) for append in ((client, bare) if pair % 2 else (bare, client))}
        if pair:  # the first pair is a warm-up
            print(rates[client] / rates[bare])
    await q.aclose()


asyncio.run(main())
