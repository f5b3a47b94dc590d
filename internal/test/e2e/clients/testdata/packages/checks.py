"""Checks what is particular to the clients for Python."""
import asyncio
import concurrent.futures
import contextlib
import contextvars
import dataclasses
import datetime
import enum
import http.server
import os
import resource
import socket
import ssl
import subprocess
import sys
import threading
import types
import typing
import unittest.mock
import uuid
from decimal import Decimal

from quorate import AsyncQuorate, Quorate, QuorateError, Stop, dumps, later, park, tracing
from quorate.testing import start_quorate

check, ONE = unittest.TestCase(), [{"type": "A"}]


def values(q, store):
    class Name(str, enum.Enum):
        AUDIT = "audit"

    Line = dataclasses.make_dataclass("Line", ["price"])
    data = [enum.Enum("Size", {"L": 3}).L, uuid.UUID(int=1), Line(Decimal("0.10")), {2, 1}, datetime.date(2020, 1, 2)]
    check.assertEqual(dumps(data), '[3,"00000000-0000-0000-0000-000000000001",{"price":0.10},[1,2],"2020-01-02"]')
    check.assertEqual(dumps({2: 0, 1: 0}.keys()), "[2,1]")
    for value in (float("nan"), Decimal("NaN"), b"x", object(), {7: 1, "7": 2}, [Decimal(1), {None: 1, "null": 2}]):
        check.assertRaises((TypeError, ValueError), dumps, value)
    time, exact = datetime.datetime(2020, 1, 2, tzinfo=datetime.timezone.utc), Decimal("12345678901234567.89")
    q.append(store, Name.AUDIT, [{"type": Name.AUDIT, "id": uuid.UUID(int=2), "time": time, "data": exact}])
    with Quorate(node.url, decimals=True) as exactly:
        [e] = exactly.read(store, "audit")
    check.assertEqual((e["type"], e["id"][-1], e["time"][:10], e["data"]), ("audit", "2", "2020-01-02", exact))
    check.assertRaisesRegex(QuorateError, "list of dicts", q.append, store, "s", ONE, conditions={"stream": "s"})
    view = type("View", (dict,), {"__len__": lambda _: 1})()
    check.assertRaisesRegex(ValueError, "a View would be written as {}", dumps, {"form": [Line(view)]})
    line = Line(1)
    Line.note, line.note = None, "no field"
    with check.assertLogs("quorate"):
        dumps(line)
    check.assertRaisesRegex(TypeError, "quorate.Stop", q.follow, store, stop=threading.Event())
    tagless = q.update(store, "tagless", initial=dict, evolve=lambda _, e: e, decide=lambda _: [{"type": "A", "tags": []}])
    check.assertNotIn("tags", tagless.state)
    check.assertWarns(UserWarning, q.read, store, None)
    check.assertRaises(ValueError, later, float("nan"))
    check.assertRaisesRegex(TypeError, "no option", q.consume, store, "w", print, create={"backoff": 1})


def errors_of_decisions(q, store):
    reused = {"n": 1}
    with check.assertRaises(QuorateError) as failed:
        q.append(store, "r", [{"type": "A", "data": reused}], 0)
    reused["n"] = 2
    q.append(store, "r", ONE)
    q.resend(failed.exception)
    check.assertEqual(list(q.read(store, "r"))[1]["data"], {"n": 1})
    check.assertRaises(StopIteration, q.update, store, "s", initial=int, evolve=max, decide=lambda _: next(iter(())))
    check.assertRaisesRegex(QuorateError, "state_unknown", q.update, store, "s", initial=int, evolve=max, decide=lambda _: ONE)


def a_read_outlives_an_event_loop(q, store):
    async def begin():
        return next(events)

    q.append(store, "s", ONE * 3)
    events = q.read(store, limit=1)
    asyncio.run(begin())
    check.assertEqual(len(list(events)), 2)


def handlers_that_do_not_run(q, store):
    async def asynchronous(event):
        pass

    q.append(store, "s", ONE)
    for handler in (asynchronous, lambda e: asynchronous(e), lambda e: (yield), lambda e: map(print, [e]),
                    lambda e: [(print(each) for each in [e])]):
        check.assertRaises(TypeError, q.consume, store, "w", handler, create={})
    check.assertEqual(q.request(f"{store}.write.subscription.fetch.w", {"wait_ms": 30000})["events"][0]["attempt"], 1)


def fork_during_a_token(q, store):
    parent, asking, forked = os.getpid(), threading.Event(), threading.Event()
    client = Quorate(node.url, lambda: "" if os.getpid() != parent else asking.set() or forked.wait() and "")
    thread = threading.Thread(target=lambda: client.request(f"{store}.read.info") and client.close())
    thread.start()
    asking.wait()
    if not (child := os.fork()):
        os._exit(client.request(f"{store}.read.info")["store"] != store)
    forked.set()
    thread.join()
    check.assertEqual(os.waitpid(child, 0)[1], 0)


def a_thousand_followers(q, store):
    async def follow(client, waiting):
        async for event in client.follow(store):
            if event["position"] == 2:
                return threading.active_count()
            waiting.set_result(None)

    async def main():
        async with AsyncQuorate(node.url) as client:
            await client.append(store, "s", ONE)
            waiting = [asyncio.get_running_loop().create_future() for _ in range(1000)]
            followers = asyncio.gather(*(follow(client, each) for each in waiting))
            await asyncio.gather(*waiting)
            await client.append(store, "s", ONE)
            check.assertLessEqual(max(await followers), 2)

    resource.setrlimit(resource.RLIMIT_NOFILE, (min(4096, resource.getrlimit(resource.RLIMIT_NOFILE)[1]),) * 2)
    asyncio.run(main())


def cancelling_lets_a_handler_finish(q, store):
    async def main():
        async def handle(event):
            if event["position"] == 1:
                raise asyncio.CancelledError  # of something that it has awaited
            task.cancel()
            await client.request(f"{store}.read.info")

        async with AsyncQuorate(node.url) as client:
            await client.append(store, "s", ONE * 3)
            task = asyncio.ensure_future(client.consume(
                store, "w", handle, create={"ack_wait_ms": 3600_000, "max_attempts": 1}, on_error=lambda *_: None))
            await asyncio.wait([task])
            check.assertTrue(task.cancelled())

    asyncio.run(main())
    events = q.request(f"{store}.write.subscription.fetch.w")["events"]
    check.assertEqual([(e["position"], e["attempt"]) for e in events], [(3, 1)])


def two_consumers_stop_together(q, store):
    async def main():
        async def handle(event):
            both.cancel()
            for _ in range(3):
                await client.request(f"{store}.read.info")

        async with AsyncQuorate(node.url) as client:
            await client.append(store, "s", ONE)
            await client.request(f"{store}.write.subscription.create.idle", {"from_end": True})
            both = asyncio.gather(client.consume(store, "idle", print), client.consume(store, "w", handle, create={}))
            await asyncio.wait([both])
            check.assertIsInstance(both.exception(), asyncio.CancelledError)
            check.assertEqual(q.request(f"{store}.read.subscription.w")["cursor"], 1)

    asyncio.run(main())


def a_follower_that_timed_out_has_not_ended(q, store):
    async def main():
        async with AsyncQuorate(node.url) as client:
            events = client.follow(store)
            with check.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(events.__anext__(), 0.01)
            with check.assertRaisesRegex(RuntimeError, "was cancelled"):
                await events.__anext__()
            await events.aclose()

    asyncio.run(main())


def a_hung_handler_is_reported(q, store):
    def on_error(error, _):
        if error.name == "slow_handler":
            stop.set()

    q.append(store, "s", ONE)
    stop = Stop()
    q.consume(store + "*", "hangs", lambda _: stop.wait(), create={"ack_wait_ms": 1}, stop=stop, on_error=on_error)

    async def main():
        async with AsyncQuorate(node.url) as client:
            reported = asyncio.Event()
            task = asyncio.ensure_future(client.consume(
                store, "alone", lambda _: reported.wait(), create={"ack_wait_ms": 1}, on_error=lambda *_: reported.set()))
            await reported.wait()
            task.cancel()
            await asyncio.wait([task])

    asyncio.run(main())
    with stop._cond:  # as when a signal interrupts set
        stop.set()


def errors_reach_their_functions(q, store):
    @dataclasses.dataclass(frozen=True)
    class Frozen(Exception):
        pass

    async def fail(*_):
        raise Frozen

    def on_error(error, _):
        check.assertIsInstance(error, Frozen)
        sys.exit()

    async def main():
        with socket.socket() as deaf, contextlib.suppress(Frozen):
            deaf.bind(("127.0.0.1", 0))
            await AsyncQuorate(f"http://127.0.0.1:{deaf.getsockname()[1]}", on_retry=fail).request("s.read.info")

    asyncio.run(main())
    q.append(store, "s", ONE)
    check.assertRaises(SystemExit, q.consume, store, "w", lambda _: fail().send(None), create={}, on_error=on_error)
    stop = Stop()
    with check.assertLogs("quorate") as logs:
        q.consume(store, "returns", lambda _: [stop.set(), ValueError()], create={}, stop=stop)
    check.assertIn("a function or an exception", logs.output[0])


def a_verdict_from_a_task_group(q, store):
    async def main():
        async def postpone():
            raise later(3600)

        async def handle(event):
            task.cancel()
            async with asyncio.TaskGroup() as group:
                group.create_task(postpone())

        async with AsyncQuorate(node.url) as client:
            await client.append(store, "s", ONE)
            await asyncio.wait([task := asyncio.ensure_future(client.consume(store, "w", handle, create={}))])

    if sys.version_info >= (3, 11):
        asyncio.run(main())
        check.assertEqual(q.request(f"{store}.read.subscription.w")["postponed"], 1)


def a_name_with_a_dead_address(q, store):
    """The loop's own threads are of no use either."""
    async def main():
        asyncio.get_running_loop().run_in_executor = None
        async with AsyncQuorate(node.url.replace("127.0.0.1", "localhost")) as client:
            await client.request(f"{store}.read.info")

    found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, 0)) for address in ("127.0.0.2", "127.0.0.1")]
    with unittest.mock.patch("socket.getaddrinfo", return_value=found) as look_up:
        asyncio.run(main())
    look_up.assert_called_once()


def a_large_reply_over_tls_and_then_the_end(q, store):
    """A proxy may close the connection while the loop still has much to decrypt."""
    class Node(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.wfile.write(b'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 1000011\r\n\r\n{"type":"%s"}' % (b"t" * 1000_000))

    async def main():
        async with AsyncQuorate(f"https://127.0.0.1:{server.server_port}", try_timeout=60) as client:
            for _ in range(10):
                await client.request("s.write.delete.once")

    subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem "
                   "-subj /CN=node -addext subjectAltName=IP:127.0.0.1".split(), check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("cert.pem", "key.pem")
    with http.server.HTTPServer(("127.0.0.1", 0), Node) as server, unittest.mock.patch.dict(os.environ, SSL_CERT_FILE="cert.pem"):
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        asyncio.run(main())
        server.shutdown()


def a_broken_connection_discards_the_idle_ones(q, store):
    """They all break at their next request, like those that a firewall has forgotten."""
    class Node(http.server.BaseHTTPRequestHandler):
        protocol_version, used = "HTTP/1.1", False

        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.close_connection, self.used = self.used, True
            if self.path.endswith("all"):
                together.wait()
            if not self.close_connection:
                self.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{"type":"t"}')

    together, retries = threading.Barrier(3), []
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with Quorate(f"http://127.0.0.1:{server.server_port}", try_timeout=60, on_retry=lambda e, _: retries.append(e)) as client:
            with concurrent.futures.ThreadPoolExecutor(3) as threads:
                list(threads.map(client.request, ["s.read.all"] * 3))
            client.request("s.read.info")
        server.shutdown()
    check.assertEqual(len(retries), 1)


def a_cancelled_handler_keeps_its_event(q, store):
    """Its thread may still run, so later events and erasures must wait."""
    async def main():
        async def handle(event):
            while True:  # the second cancellation does not wait for handlers
                task.cancel()
                await asyncio.sleep(0.01)

        async with AsyncQuorate(node.url) as client:
            await client.append(store, "s", ONE * 2)
            task = asyncio.ensure_future(client.consume(store, "w", handle, create={"ack_wait_ms": 3600_000}))
            await asyncio.wait([task])
            await client.request(f"{store}.write.subscription.create.none", {"ack": "none"})
            await asyncio.wait([task := asyncio.ensure_future(client.consume(store, "none", handle))])

    with check.assertLogs("quorate") as logs:
        asyncio.run(main())
    check.assertIn("was cancelled", logs.output[0])
    check.assertIn("1 events of", logs.output[2])
    events = q.request(f"{store}.write.subscription.fetch.w")["events"]
    check.assertEqual([e["position"] for e in events], [2])


def a_handler_joins_the_trace(q, store):
    spans, active, space = [], contextvars.ContextVar("span", default=None), types.SimpleNamespace

    @contextlib.contextmanager
    def start(name, context, kind, attributes, links, **_):
        parent, number = active.get() if context is None else context[0], len(spans) + 1
        own = space(is_valid=True, trace_id=parent or number, span_id=number, trace_flags=0, trace_state=None)
        spans.append(f"{name} {own.trace_id} {len(links)}")
        before = active.set(own.trace_id)
        yield space(get_span_context=lambda: own)
        active.reset(before)

    def handle(event):
        if "due" in event:
            return stop.set()
        return later(0) if event["position"] > 1 else traced.append(store, "s", ONE)

    otel = space(get_tracer=lambda _: space(start_as_current_span=start), INVALID_SPAN=None, Link=int, TraceFlags=int,
                 SpanKind=space(PRODUCER=1, CLIENT=2, CONSUMER=3), TraceState=space(from_header=list),
                 SpanContext=lambda trace_id, *_: trace_id, NonRecordingSpan=int, set_span_in_context=lambda span: [span])
    with Quorate(node.url, trace=tracing(otel)) as traced:
        stop = Stop()
        traced.append(store, "s", ONE)
        traced.consume(store + "*", "w", handle, create={}, stop=stop)
    check.assertEqual(spans, ["append 1 0", "process 1 1", "append 1 0", "process 1 1", "process 5 1"])


def odd_handlers(q, store):
    q.append(store, "s", ONE * 2)
    create, stop = {"max_attempts": 1}, Stop()
    with check.assertRaises(SystemExit):
        q.consume(store, "w", lambda e: create.clear() or sys.exit(2), create=create)
    q.consume(store, "w", lambda e: [stop.set(), later(60), [park("in a list")]], stop=stop)
    check.assertEqual(q.request(store + ".read.subscription.w")["parked"], 2)


def settings_of_another_process(q, store):
    def handle(event):
        if event["position"] == 1:
            q.request(store + ".write.subscription.update.w", {"description": "other"})
            q.append(store, "s", ONE)

    q.append(store, "s", ONE)
    stop, reports = Stop(), []
    q.consume(store, "w", handle, create={}, stop=stop, on_error=lambda error, _: (reports.append(error.name), stop.set()))
    check.assertEqual(reports, ["settings_changed"])


def incarnations_and_times(q, store):
    timed = [{"type": "A", "metadata": {"ce-time": "2020-01-31T23:30:00-05:00"}}]
    decided = q.update(store, "s", initial=str, evolve=lambda _, e: e["time"], decide=lambda _: timed, incarnation="1\n")
    check.assertEqual(decided.state, "2020-02-01T04:30:00.000000Z")
    with check.assertRaisesRegex(QuorateError, "Store-Incarnation"):
        q.append(store, "s", ONE, incarnation="é\n")


def a_token_of_this_thread(_, store):
    own, lock = threading.local(), threading.RLock()
    own.token = ""

    def token():
        with lock:
            return own.token

    with lock, Quorate(node.url, token) as q:
        q.request(store + ".read.info")
    check.assertRaises(SystemExit, Quorate(node.url, sys.exit).request, store + ".read.info")


def warnings_of_a_node(q, store):
    q.append(store, "s", ONE)
    with check.assertLogs("quorate") as logs:
        for prefix in ("a*", "b*"):
            q.request(store + ".read.streams", {"prefix": prefix})
            with contextlib.closing(q.follow(store, query={"items": [{"types": [], "stream_prefixes": ["s"]}]})) as events:
                next(events)
    [of_reply, of_stream, _] = logs.output
    check.assertIn("no wildcards", of_reply)
    check.assertIn("empty list", of_stream)


def warnings_of_removed_events(q, store):
    q.append(store, "s", ONE * 4)
    with check.assertLogs("quorate") as logs:
        events = q.read(store, "s", limit=1)
        next(events)
        q.request(store + ".write.truncate.s", {"before": 2})
        check.assertEqual(next(events)["version"], 2)
        q.request(store + ".write.truncate.s", {"before": 4})
        check.assertEqual([*events, *q.read(store, "s", from_=1)], [])
        q.update(store, "s", initial=int, evolve=lambda n, _: n + 1, decide=lambda _: [])
    [of_gap, of_end, of_start, of_update] = logs.output
    check.assertIn("have been removed", of_gap)
    check.assertEqual([of_end, of_start], [of_gap] * 2)
    check.assertIn("first events are removed", of_update)


def generic_subclasses(*_):
    T = typing.TypeVar("T")

    class First(typing.Generic[T], Quorate):
        pass

    class Last(Quorate, typing.Generic[T]):
        pass

    for each in (First, Last):
        check.assertEqual(typing.get_args(each[int]), (int,))


with start_quorate() as node:
    for each in (values, handlers_that_do_not_run, fork_during_a_token, a_thousand_followers, cancelling_lets_a_handler_finish,
                 a_cancelled_handler_keeps_its_event, errors_of_decisions, a_read_outlives_an_event_loop,
                 a_handler_joins_the_trace, odd_handlers, incarnations_and_times,
                 a_token_of_this_thread, settings_of_another_process, warnings_of_a_node, warnings_of_removed_events,
                 generic_subclasses, two_consumers_stop_together, a_follower_that_timed_out_has_not_ended,
                 a_verdict_from_a_task_group, a_name_with_a_dead_address, a_broken_connection_discards_the_idle_ones,
                 a_large_reply_over_tls_and_then_the_end, a_hung_handler_is_reported, errors_reach_their_functions):
        each(node.client, node.create_store())
print("ok")
