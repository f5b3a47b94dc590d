"""Carries out the commands of clientdriver_test.go, with the blocking client or, given "asyncio", the other."""
import asyncio
import contextlib
import dataclasses
import os
import sys
import threading
import traceback

from quorate import ANY, AsyncQuorate, Quorate, QuorateError, Stop, dumps, later, loads, park

ASYNC = sys.argv[1:] == ["asyncio"]
clients, commands, output = {}, {}, threading.Lock()


class Command:
    def __init__(self, fields):
        self.c, self.q = fields, clients.get(fields.get("client"))
        self.stop, self.released, self.task = Stop(), (asyncio if ASYNC else threading).Event(), None
        self.selection = {"from_" if k == "from" else k: v for k, v in fields.get("selection", {}).items()}
        if not fields.get("hold"):
            self.released.set()

    def say(self, **fields):
        with output:
            sys.stdout.buffer.write(dumps({"call": self.c["call"], **fields}).encode(errors="backslashreplace") + b"\n")
            sys.stdout.flush()

    def end(self):
        self.stop.set()
        if self.task:
            self.task.cancel()

    def token(self):
        token = self.c["tokens"].pop(0)
        assert token != "fails"
        if token == "hangs":
            self.say(event={"position": 1})
            threading.Event().wait()
        return token

    @contextlib.contextmanager
    def trace(self, operation):
        span = dataclasses.asdict(operation)
        try:
            yield {"traceparent": self.c["trace"]}
        except Exception as error:
            span["failed"] = getattr(error, "name", "") != "stream_not_found"
            raise
        finally:
            self.say(span=span)

    def held(self, hold, then):
        """Returns then(), after the release if hold is set."""
        async def awaited():
            if hold:
                await self.released.wait()
            return then()

        if ASYNC:
            return awaited()
        if hold:
            self.released.wait()
        return then()

    def decide(self, count):
        self.say(event={"position": count})
        event = {"type": "Counted", "id": self.c.get("id"), "data": count, "tags": [self.c["stream"]]}
        return self.held(True, lambda: [] if count >= self.c["most"] else [event])

    def handle(self, event):
        self.say(event=event)
        return self.held(event["type"] == "Waits", lambda: self.judge(event))

    def judge(self, event):
        if event["type"] == "Last":
            self.end()
        if event["type"] == "Fails" and self.c["failures"] > 0:
            self.c["failures"] -= 1
            raise RuntimeError("€" * 200)
        if event["type"] == "Parks":
            return park("no use")
        if event["type"] == "Later" and "due" not in event:
            return later(event["data"] / 1000)

    def begin(self):
        """Returns a result, something to await, or events."""
        c, q, op, stop = self.c, self.q, self.c["op"], {} if ASYNC else {"stop": self.stop}
        decision = dict(initial=int, evolve=lambda count, _: count + 1, decide=self.decide, attempts=c.get("attempts", 30),
                        incarnation=c.get("incarnation", 0))
        if op == "new":
            times = {k: c[k] / 1000 for k in ("timeout", "try_timeout", "silence") if k in c}
            clients[c["call"]] = (AsyncQuorate if ASYNC else Quorate)(
                c["urls"], self.token if "tokens" in c else c.get("token"), on_retry=lambda _, url: self.say(retry=url),
                trace=self.trace if "trace" in c else None, **times)
        elif op == "append":
            return q.append(c["store"], c["stream"], c["events"], c.get("expected", ANY), conditions=c.get("conditions", ()))
        elif op == "request":
            return q.request(c["subject"], c.get("body"))
        elif op == "read":
            return q.read(c["store"], **self.selection)
        elif op == "follow":
            return q.follow(c["store"], **stop, **self.selection)
        elif op == "update":
            return q.update(c["store"], c["stream"], **decision)
        elif op == "decide":
            return q.decide(c["store"], stream=c["stream"], query={"items": [{"tags": [c["stream"]]}]}, **decision)
        elif op == "consume":
            return q.consume(c["store"], c["subscription"], self.handle, create=c.get("create"),
                             erasures=c.get("erasures", False), on_error=lambda *_: None, **stop)
        elif op == "stop":
            commands[c["target"]].end()
        elif op == "resend":
            return q.resend(commands[c["target"]].error)
        elif op == "release":
            commands[c["target"]].released.set()

    def wants_more(self, event):
        self.say(event=event)
        self.c["take"] = self.c.get("take", 0) - 1
        return self.c["take"] != 0

    @contextlib.contextmanager
    def reporting(self):
        try:
            yield
        except asyncio.CancelledError:
            self.say(done=True)
        except QuorateError as e:
            self.error = e
            error = {"code": e.code, "name": e.name, "description": e.description, "actual_version": e.actual_version}
            self.say(done=True, error=error, unsent=e.events)
        except Exception:
            traceback.print_exc()
            os._exit(1)

    def serve(self):
        with self.reporting():
            result = self.begin()
            if self.c["op"] in ("read", "follow"):
                result = all(map(self.wants_more, result))
            self.say(done=True, result=result)

    async def serve_async(self):
        with self.reporting():
            result = self.begin()
            if self.c["op"] in ("read", "follow"):
                async for event in result:
                    if not self.wants_more(event):
                        break
                result = await result.aclose()
            self.say(done=True, result=await result if result else None)


def start(fields):
    command = commands[fields["call"]] = Command(fields)
    if ASYNC:
        command.task = asyncio.ensure_future(command.serve_async())
    else:
        threading.Thread(target=command.serve, daemon=True).start()


loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()
for line in sys.stdin.buffer:
    loop.call_soon_threadsafe(start, loads(line.decode()))
os._exit(0)
