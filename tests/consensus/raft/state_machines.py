"""State machines that record their commands, for comparison in engine tests."""

from __future__ import annotations

import asyncio
import hashlib
import json
import threading
from collections.abc import Iterator


def assert_event_loop_responsive(loop: asyncio.AbstractEventLoop) -> None:
    """Assert that the event loop keeps running during a potentially slow call."""
    ran = threading.Event()
    loop.call_soon_threadsafe(ran.set)
    assert ran.wait(60), "the state machine blocks the event loop"


class Ledger:
    """Applies ``ID=TEXT`` commands idempotently.

    The result is the number of commands applied before. A repeated ID gets its first result.
    """

    def __init__(self) -> None:
        self.results: dict[str, int] = {}
        self.texts: list[str] = []
        self.index = 0

    def apply(self, index: int, payload: bytes) -> object:
        assert index > self.index, "entries come in order"
        self.index = index
        request, _, text = payload.decode().partition("=")
        if request not in self.results:
            self.results[request] = len(self.texts)
            self.texts.append(text)
        return self.results[request]

    def snapshot(self) -> Iterator[bytes]:
        state = json.dumps([self.results, self.texts]).encode()
        return iter([state[:10], state[10:]])

    def decode(self, data: bytes) -> bytes:
        return data

    def restore(self, data: bytes, index: int) -> None:
        self.results, self.texts = json.loads(data)
        self.index = index

    def digest(self) -> str:
        return hashlib.sha256(b"".join(self.snapshot())).hexdigest()


class Recorder:
    """Records payloads. The result is the number of entries so far, and the payload."""

    def __init__(self) -> None:
        self.entries: list[bytes] = []
        self.index = 0

    def apply(self, index: int, payload: bytes) -> object:
        assert index > self.index, "entries come in order"
        self.index = index
        self.entries.append(payload)
        return len(self.entries), payload

    def snapshot(self) -> Iterator[bytes]:
        return iter([json.dumps([entry.decode() for entry in self.entries]).encode()])

    def decode(self, data: bytes) -> bytes:
        return data

    def restore(self, data: bytes, index: int) -> None:
        self.entries = [entry.encode() for entry in json.loads(data)]
        self.index = index
