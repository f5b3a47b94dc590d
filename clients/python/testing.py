"""Starts a real node for a test. In the package, this is the module quorate.testing."""
# SPDX-License-Identifier: Apache-2.0

from __future__ import annotations

import contextlib
import dataclasses
import os
import pathlib
import random
import re
import shutil
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator

from quorate import Quorate

_PATIENCE, _TRIES = 60, 10


@dataclasses.dataclass(frozen=True)
class Node:
    client: Quorate
    url: str  # of the HTTP API
    server: str  # for the commands of quorate, as in their flag --server

    def create_store(self, name: str | None = None) -> str:
        """Creates a store, and returns its name. Default: a name of its own."""
        name = name or f"test-{uuid.uuid4()}"
        self.client.request("config.write.put." + name)
        return name


@contextlib.contextmanager
def start_quorate(*, bin: str | os.PathLike[str] | None = None) -> Iterator[Node]:
    """Starts a node with ports and files of its own. The program is bin, QUORATE_BIN, or quorate in the PATH."""
    for _ in range(_TRIES):
        with _folder() as folder:
            with _process(bin or os.environ.get("QUORATE_BIN") or "quorate", folder) as process:
                addresses = _addresses(process, folder)
                if addresses:
                    with Quorate(addresses[2]) as client:
                        yield Node(client, addresses[2], addresses[1])
                    return
            said = (folder / "log").read_text(errors="replace")[-4000:]
            if "in use" not in said:
                break
    raise RuntimeError(f"quorate dev does not start: {said}")


@contextlib.contextmanager
def _folder() -> Iterator[pathlib.Path]:
    folder, owner = pathlib.Path(tempfile.mkdtemp(prefix="quorate-")), os.getpid()
    try:
        yield folder
    finally:
        if os.getpid() == owner:  # and not a child that it has forked
            shutil.rmtree(folder, ignore_errors=True)


@contextlib.contextmanager
def _process(program: str | os.PathLike[str], folder: pathlib.Path) -> Iterator[subprocess.Popen[bytes]]:
    # The node ends with its standard input, and so with this process, even if that is killed.
    command = [program, "dev", "--nodes=1", f"--data={folder}", "--log-level=warn", "--until-eof",
               f"--port-offset={random.SystemRandom().randrange(29_000, 50_000)}"]
    env = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
    try:
        with open(folder / "log", "wb") as log:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=env)
    except OSError as error:
        raise RuntimeError(f"{error}; put quorate into the PATH, or set QUORATE_BIN") from error
    owner = os.getpid()
    try:
        yield process
    finally:
        if os.getpid() == owner:
            process.kill()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.communicate(timeout=_PATIENCE)  # also waits for a node that a script has started


def _addresses(process: subprocess.Popen[bytes], folder: pathlib.Path) -> re.Match[str] | None:
    deadline = time.monotonic() + _PATIENCE
    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(FileNotFoundError):  # it is written when the node serves
            found = re.search(r"NATS_URL=(\S+)\n.*QUORATE_API=(\S+)\n", (folder / "env").read_text(errors="replace"), re.DOTALL)
            if found:
                return found
        time.sleep(0.01)
    return None
