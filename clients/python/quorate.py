"""A client of Quorate's HTTP API, for Python 3.9 or later. Copy this file into your program."""
# SPDX-License-Identifier: Apache-2.0

from __future__ import annotations

import contextlib
import dataclasses
import http.client
import json
import math
import os
import random
import re
import selectors
import socket
import ssl
import threading
import time
import urllib.parse
import uuid
from typing import Any, Callable, Iterable, Iterator

NO_STREAM, ANY, STREAM_EXISTS = -1, -2, -4  # expected versions other than a stream's last version

Json = dict[str, Any]

_PASSING = (429, 503, 504)
# The store looks for an append's ids before it reports these, so no earlier try was written.
_CONFLICTS = ("wrong_expected_version", "condition_failed", "event_id_conflict")
_MAX_DEPTH, _MAX_DIGITS = 200, 4300  # beyond these, a value is a RawJson
# Skips to the next bracket that is not in a string.
_BRACKET = re.compile(r'[^][{}"]*(?:"[^"\\]*(?:\\.[^"\\]*)*"?[^][{}"]*)*(.?)', re.DOTALL)


@dataclasses.dataclass(frozen=True)
class RawJson:
    """The JSON text of a value that is too deep, or of a number that is too long or out of range."""

    text: str


class QuorateError(Exception):
    """details is the whole error. Of an append, events are its events with their ids."""

    def __init__(self, details: Json) -> None:
        super().__init__(details)
        self.details = details
        self.code: int = details["code"]
        self.name: str = details["name"]
        self.description: str = details["description"]
        self.actual_version: int | None = details.get("actual_version")
        self.events: list[Json] | None = None

    def __str__(self) -> str:
        return f"{self.name}: {self.description}"


class Stop(threading.Event):
    """Ends follow and consume when another thread calls set(), also while they wait."""

    def __init__(self) -> None:
        super().__init__()
        self._sockets: set[socket.socket] = set()

    def set(self) -> None:
        super().set()
        for sock in self._sockets.copy():
            with contextlib.suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)  # below TLS, which is being read

    @contextlib.contextmanager
    def _watching(self, sock: socket.socket) -> Iterator[None]:
        self._sockets.add(sock)
        try:
            if self.is_set():
                raise _failure(504, "no_answer", "stopped")
            yield
        except (OSError, http.client.HTTPException) as cause:
            raise _failure(504, "no_answer", repr(cause)) from cause
        finally:
            self._sockets.discard(sock)


class _Tries:
    """What the tries of one request have in common."""

    def __init__(self, deadline: float, stop: Stop | None) -> None:
        self.deadline, self.stop = deadline, stop or Stop()
        self.failures, self.renewed, self.node = 0, False, 0
        self.token: str | None = None


class Quorate:
    """A client that threads may share. It uses the first URL until that node fails.

    A token function is called for the first request, and again after a 401. Times are in seconds:
    timeout is for a request with all its tries, try_timeout for the first try of one that is safe
    to repeat, and after silence follow takes a connection for dead. on_retry is for your log.
    """

    def __init__(self, urls: Iterable[str], token: str | Callable[[], str] | None = None, *,
                 timeout: float = 30, try_timeout: float = 3, silence: float = 45,
                 on_retry: Callable[[QuorateError, str], object] | None = None) -> None:
        self._urls = [urllib.parse.urlsplit(url.strip().rstrip("/")) for url in urls]
        if not self._urls or any(u.scheme not in ("http", "https") or not u.hostname for u in self._urls):
            raise ValueError("urls must be a list of at least one HTTP URL")
        self._renew, self._token = (token, None) if callable(token) else (None, token)
        self._timeout, self._try_timeout, self._silence = timeout, try_timeout, silence
        self._on_retry, self._node = on_retry, 0
        self._lock, self._token_lock = threading.Lock(), threading.Lock()
        # By process and node: after a fork, a child must not use its parent's connections.
        self._idle: dict[tuple[int, int], list[http.client.HTTPConnection]] = {}

    def __enter__(self) -> Quorate:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        with self._lock:
            for connections in self._idle.values():
                while connections:
                    connections.pop().close()

    def append(self, store: str, stream: str, events: Iterable[Json], expected_version: int = ANY,
               *, conditions: Iterable[Json] = ()) -> Json:
        """Appends atomically. Events without an id get one, so that retries never write twice."""
        if not isinstance(expected_version, int):
            raise _failure(400, "bad_request", f"the expected version is {expected_version!r}; give an integer, or ANY")
        events = [{**event, "id": event.get("id") or uuid.uuid4().hex} for event in events]
        body = {"events": events, "expected_version": expected_version, "conditions": list(conditions)}
        try:
            reply = self._call(_subject(store, f"write.append.{_name('stream', stream)}"), body, "repeat")
        except QuorateError as error:
            error.events = events
            raise
        return {**reply, "ids": [event["id"] for event in events]}

    def read(self, store: str, stream: str | None = None, **fields: Any) -> Iterator[Json]:
        """Yields the events of a stream or of the store, one page after the other.

        The fields are those of the request, such as query, after, from_, and a page's limit.
        """
        subject, fields = _selection(store, stream, fields)
        while True:
            page = self._call(subject, fields, "read")
            for event in page.get("events") or ():
                yield {**event, "incarnation": page["incarnation"]}
            if page.get("end"):
                return
            fields["after" if stream is None else "from"] = page["next"]
            fields["incarnation"] = page["incarnation"]

    def follow(self, store: str, stream: str | None = None, *, stop: Stop | None = None,
               **fields: Any) -> Iterator[Json]:
        """Yields past events and then new ones, until you leave the loop or stop is set."""
        subject, fields = _selection(store, stream, fields)
        tries, body, headers = _Tries(math.inf, stop), _encode(fields), {"Accept": "text/event-stream"}
        while not tries.stop.is_set():
            self._choose(tries)
            try:
                with self._post(tries, subject, body, headers, self._silence) as response:
                    if response.status != 200 or response.headers.get_content_type() != "text/event-stream":
                        raise _refusal(response, _decode(response.read()))
                    tries.renewed = False
                    for message in _messages(response):
                        if tries.stop.is_set():
                            return
                        if message.get(b"event") == b"error":
                            raise _refusal(response, _decode(message.get(b"data", b"")))
                        if b"id" in message:
                            headers["Last-Event-ID"] = message[b"id"].decode()
                        if b"data" in message:
                            tries.failures = 0
                            incarnation = int(message[b"id"].split(b"-")[0])
                            yield {**loads(message[b"data"].decode()), "incarnation": incarnation}
                    raise _failure(504, "no_answer", "the node ended the stream")
            except QuorateError as error:
                if not self._retry(tries, error) and not tries.stop.is_set():
                    raise

    def consume(self, store: str, subscription: str, handler: Callable[[Json], object], *,
                limit: int = 10, stop: Stop | None = None) -> None:
        """Calls the handler for each event of a subscription, until stop is set.

        An event is acknowledged when the handler returns, and delivered again when it raises.
        """
        def subject(verb: str) -> str:
            return _subject(store, f"write.subscription.{verb}.{_name('subscription', subscription)}")

        def settle(verb: str, kind: str = "repeat", **body: Any) -> None:
            try:
                self._call(subject(verb), {"id": batch["id"], **body}, kind)
            except QuorateError as error:
                if error.code not in _PASSING:  # after an outage the event is delivered again
                    raise

        stop = stop or Stop()
        while not stop.is_set():
            try:
                batch = self._call(subject("fetch"), {"limit": limit, "wait_ms": 10000}, "read", stop, math.inf)
            except QuorateError:
                if stop.is_set():
                    return
                raise
            events = batch.get("events") or []
            while events and not stop.is_set():
                event = events.pop(0)
                positions, attempts = [event["position"]], [event["attempt"]]
                try:
                    handler(event)
                except Exception as error:
                    reason = f"{type(error).__name__}: {error}".encode(errors="replace")[:256]
                    settle("nack", positions=positions, attempts=attempts, reason=reason.decode(errors="ignore"))
                else:
                    settle("ack", positions=positions)
            if events:
                settle("nack", "once", positions=[e["position"] for e in events],
                       attempts=[e["attempt"] for e in events], unseen=True)

    def request(self, subject: str, body: Json | None = None) -> Json:
        """Sends any request, such as "orders.read.info". A write is repeated only if it had no effect."""
        return self._call(subject, body or {}, "read" if subject.split(".")[1:2] == ["read"] else "once")

    def _call(self, subject: str, fields: Json, kind: str, stop: Stop | None = None,
              timeout: float | None = None) -> Json:
        """kind is "read", "repeat" for a write that is safe to repeat, or "once"."""
        body, wait = _encode(fields), fields.get("wait_ms", 0) / 1000
        tries = _Tries(time.monotonic() + (timeout or self._timeout) + wait, stop)
        patience, unknown = self._timeout if kind == "once" else self._try_timeout, False
        try:
            while True:
                self._choose(tries)
                seconds = min(patience + wait, max(tries.deadline - time.monotonic(), self._try_timeout))
                try:
                    with self._post(tries, subject, body, {}, seconds) as response:
                        reply = _decode(response.read())
                    if response.status == 200 and "type" in reply and not reply.get("error"):
                        return reply
                    raise _refusal(response, reply)
                except QuorateError as error:
                    unknown = unknown or (error.code == 504 and kind != "read")
                    if isinstance(error.__cause__, socket.timeout):
                        patience = min(2 * patience, self._timeout)
                    if (unknown and kind == "once") or not self._retry(tries, error):
                        raise
        except QuorateError as error:
            if not unknown or error.name in _CONFLICTS:
                raise
            raise _failure(504, "outcome_unknown", f"{subject} may or may not take effect: {error}") from error

    def _choose(self, tries: _Tries) -> None:
        """Chooses the node and the token of the next try."""
        with self._token_lock:
            if self._renew and self._token is None:
                try:
                    self._token = self._renew()
                except Exception as cause:
                    raise _failure(401, "unauthorized", f"the token function failed: {cause!r}") from cause
            tries.token, tries.node = self._token, self._node
            if not re.fullmatch(r"\s*[ -~]*\s*", tries.token or ""):  # http.client's error would quote it
                if self._renew:
                    self._token = None
                raise _failure(401, "unauthorized", "the token has a line break or another invalid character")

    def _retry(self, tries: _Tries, error: QuorateError) -> bool:
        """Reports whether another try may help, after the pause that it needs."""
        if error.code == 401 and self._renew:
            with self._token_lock:
                if self._token == tries.token:
                    self._token = None
            again, tries.renewed = not tries.renewed, True
            return again
        if error.code not in _PASSING or tries.stop.is_set():
            return False
        with self._lock:
            if self._node == tries.node:
                self._node = (tries.node + 1) % len(self._urls)
        backoff = min(0.05 * 2 ** min(tries.failures, 5), 1) * random.uniform(0.5, 1)
        pause = max(backoff, error.details.get("retry_after_ms", 0) / 1000)
        tries.failures, tries.renewed = tries.failures + 1, False
        if time.monotonic() + pause >= tries.deadline:
            return False
        if self._on_retry:
            self._on_retry(error, self._urls[tries.node].geturl())
        return not tries.stop.wait(pause)

    @contextlib.contextmanager
    def _post(self, tries: _Tries, subject: str, body: bytes, headers: dict[str, str],
              seconds: float) -> Iterator[http.client.HTTPResponse]:
        path = f"{self._urls[tries.node].path}/v1/{urllib.parse.quote(subject, safe='')}"
        headers = {"Content-Type": "application/json", **headers}
        if tries.token:
            headers["Authorization"] = f"Bearer {tries.token.strip()}"
        connection = self._connect(tries.node, min(seconds, self._try_timeout))
        try:
            with tries.stop._watching(connection.sock):
                connection.sock.settimeout(seconds)
                # A node may refuse a large request, and close, before it has read all of it.
                with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
                    connection.request("POST", path, body, headers)
                with connection.getresponse() as response:
                    yield response
        except BaseException:
            connection.close()
            raise
        if connection.sock is None or tries.stop.is_set():
            connection.close()
        else:
            with self._lock:
                self._idle.setdefault((os.getpid(), tries.node), []).append(connection)

    def _connect(self, node: int, seconds: float) -> http.client.HTTPConnection:
        with self._lock:
            idle = self._idle.get((os.getpid(), node))
            while idle:
                connection = idle.pop()
                with selectors.DefaultSelector() as selector:
                    selector.register(connection.sock, selectors.EVENT_READ)
                    if not selector.select(0):  # it is readable once the node has closed it
                        return connection
                connection.close()
        url = self._urls[node]
        kind = http.client.HTTPSConnection if url.scheme == "https" else http.client.HTTPConnection
        connection = kind(url.netloc, timeout=seconds)
        try:
            connection.connect()
        except OSError as cause:
            connection.close()
            raise _failure(503, "unreachable", f"{url.netloc}: {cause}") from cause
        return connection


def _failure(code: int, name: str, description: str, **more: Any) -> QuorateError:
    return QuorateError({"code": code, "name": name, "description": description, **more})


def _refusal(response: http.client.HTTPResponse, reply: Json) -> QuorateError:
    """Returns the error in a reply. A proxy's 5xx does not say whether a node got the request."""
    if "type" in reply and isinstance(reply.get("error"), dict) and "name" in reply["error"]:
        return QuorateError(reply["error"])
    code, name = (response.status, "http_error") if 300 <= response.status < 500 else (504, "no_answer")
    after = response.getheader("Retry-After", "")
    return _failure(code, name, f"HTTP {response.status} without a node's reply",
                    retry_after_ms=1000 * int(after) if after.isdecimal() else 0)


def _messages(lines: Iterable[bytes]) -> Iterator[dict[bytes, bytes]]:
    """Yields the complete messages of an event stream."""
    message: dict[bytes, bytes] = {}
    for line in lines:
        if line in (b"\n", b"\r\n"):
            yield message
            message = {}
        else:
            field, _, value = line.partition(b":")
            message[field] = value.strip()


def _name(what: str, name: object) -> str:
    if not isinstance(name, str):
        raise _failure(400, "bad_name", f"the {what} name is {name!r}; it must be a string")
    return name


def _subject(store: str, rest: str) -> str:
    if "." in _name("store", store):
        raise _failure(400, "bad_name", f"the store name {store} has a dot")
    return f"{store}.{rest}"


def _selection(store: str, stream: str | None, fields: Json) -> tuple[str, Json]:
    fields = {name.rstrip("_"): value for name, value in fields.items() if value is not None}
    verb = f"stream.{_name('stream', stream)}" if stream is not None else "query" if "query" in fields else "all"
    return _subject(store, f"read.{verb}"), fields


def dumps(value: Any) -> str:
    """As json.dumps, and writes a RawJson as its text."""
    mark, texts = uuid.uuid4().hex, []

    def raw(item: object) -> str:
        if not isinstance(item, RawJson):
            raise TypeError(f"not a JSON value: {type(item).__name__}")
        texts.append(item.text)
        return mark

    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=raw)
    return "".join(part + item for part, item in zip(text.split(f'"{mark}"'), [*texts, ""]))


def loads(text: str) -> Any:
    """As json.loads, and returns a RawJson where that would fail, or give infinity or a false 0."""
    kept, deep, depth, at = [], [], 0, 0
    for match in _BRACKET.finditer(text):
        if match[1] in ("[", "{"):
            depth += 1
            if depth == _MAX_DEPTH + 1:
                kept.append(text[at:match.start(1)])
                at = match.start(1)
        elif match[1]:
            if depth == _MAX_DEPTH + 1:
                deep.append(RawJson(text[at:match.end()]))
                at = match.end()
            depth -= 1
    rest = iter(deep)  # NaN, which JSON does not have, stands in for each
    return json.loads("NaN".join([*kept, text[at:]]), parse_constant=lambda word: next(rest, RawJson(word)),
                      parse_int=lambda word: RawJson(word) if len(word) > _MAX_DIGITS else int(word),
                      parse_float=_float)


def _float(word: str) -> float | RawJson:
    number = float(word)
    lost = len(word) > _MAX_DIGITS or math.isinf(number) or (number == 0 and re.match(r"[-0.]*[1-9]", word))
    return RawJson(word) if lost else number


def _encode(value: Json) -> bytes:
    body = dumps(value).encode(errors="backslashreplace")  # which is JSON's escape for a lone surrogate
    if len(body) > 4 << 20:
        raise _failure(413, "payload_too_large", "the request has more than 4 MiB")
    return body


def _decode(body: bytes) -> Json:
    try:
        reply = loads(body.decode())
    except ValueError:
        return {}
    return reply if isinstance(reply, dict) else {}
