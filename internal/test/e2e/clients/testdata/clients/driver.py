"""Carries out the commands of clients_test.go, which describes them."""
import itertools
import os
import sys
import threading
import traceback

from quorate import ANY, Quorate, QuorateError, Stop, dumps, loads

clients, stops, output = {}, {}, threading.Lock()


def run(c, say):
    op, q, stop = c["op"], clients.get(c.get("client")), stops[c["call"]]
    selection = {"from_" if k == "from" else k: v for k, v in c.get("selection", {}).items()}

    def handle(event):
        say(event=event)
        if event["type"] == "Last":
            stop.set()
        if event["type"] == "Fails" and c["failures"] > 0:
            c["failures"] -= 1
            raise RuntimeError("€" * 200)

    if op == "new":
        token = (lambda: c["tokens"].pop(0)) if "tokens" in c else c.get("token")
        times = {k: c[k] / 1000 for k in ("timeout", "try_timeout", "silence") if k in c}
        clients[c["call"]] = Quorate(c["urls"], token, on_retry=lambda _, url: say(retry=url), **times)
    elif op == "append":
        return q.append(c["store"], c["stream"], c["events"], c.get("expected", ANY), conditions=c.get("conditions", ()))
    elif op == "request":
        return q.request(c["subject"], c.get("body"))
    elif op == "read":
        for event in itertools.islice(q.read(c["store"], **selection), c.get("take")):
            say(event=event)
    elif op == "follow":
        for event in q.follow(c["store"], stop=stop, **selection):
            say(event=event)
    elif op == "consume":
        q.consume(c["store"], c["subscription"], handle, stop=stop)
    elif op == "stop":
        stops[c["target"]].set()


def serve(c):
    def say(**fields):
        with output:
            sys.stdout.buffer.write(dumps({"call": c["call"], **fields}).encode(errors="backslashreplace") + b"\n")
            sys.stdout.flush()

    try:
        say(done=True, result=run(c, say))
    except QuorateError as e:
        error = {"code": e.code, "name": e.name, "description": e.description, "actual_version": e.actual_version}
        say(done=True, error=error, unsent=e.events)
    except Exception:
        traceback.print_exc()
        os._exit(1)


for line in sys.stdin.buffer:
    command = loads(line.decode())
    stops[command["call"]] = Stop()
    threading.Thread(target=serve, args=(command,), daemon=True).start()
