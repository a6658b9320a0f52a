"""State machines that remember: what any engine test compares against."""

from __future__ import annotations

import asyncio
import hashlib
import json
import threading
from collections.abc import Iterator


def event_loop_goes_on(loop: asyncio.AbstractEventLoop) -> None:
    """Called by what takes long for a large state: the loop has to do something meanwhile."""
    did = threading.Event()
    loop.call_soon_threadsafe(did.set)
    assert did.wait(60), "the event loop waits for the state machine"


class Ledger:
    """Commands are ``ID=TEXT``. The result is how many were carried out before; a repeated id is
    answered as the first time."""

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
    """Applies by remembering; the result is how many entries it has then, and the payload."""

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
