"""A single-node Raft engine, and fault injection for its system calls."""

from __future__ import annotations

import os
import random
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

import pytest

from blixard.consensus.core.messages import ConfState
from blixard.consensus.fatal import exit_process
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.no_network import NoNetwork
from blixard.consensus.raft.options import Options
from blixard.consensus.storage.log import SEGMENT_BYTES
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.layout import DirectoryState, state_of
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.store import RaftStore
from tests.consensus.raft.state_machines import Recorder

IDENTITY = Identity(cluster_id="c", node_id=1, incarnation=1)


def open_store(directory: Path, **options: int) -> RaftStore:
    """Open a store, bootstrapping a single-node cluster if the directory is empty."""
    if state_of(directory) is DirectoryState.EMPTY:
        create_for_bootstrap(directory, IDENTITY, ConfState(voters=(1,)), ())
    return RaftStore.open(directory, options=StoreOptions(**options))


def make(
    directory: Path,
    machine: Recorder,
    *,
    on_fatal: Callable[[str], None] = exit_process,
    segment_bytes: int = SEGMENT_BYTES,
    **options: int,
) -> RaftEngine:
    """Return an unstarted engine."""
    return RaftEngine(
        machine,
        NoNetwork(),
        open_store=partial(open_store, directory, segment_bytes=segment_bytes),
        random=random.Random(1).randrange,
        name_of=lambda number: f"node-{number}",
        options=Options(**options),
        on_fatal=on_fatal,
    )


@asynccontextmanager
async def running(
    directory: Path,
    machine: Recorder | None = None,
    *,
    fatal: list[str] | None = None,
    **options: int,
) -> AsyncIterator[RaftEngine]:
    """Run an engine. Fatal errors are collected in ``fatal`` if given, or fail the test."""
    reasons: list[str] = [] if fatal is None else fatal
    engine = make(directory, machine or Recorder(), on_fatal=reasons.append, **options)
    await engine.start()
    try:
        yield engine
    finally:
        await engine.stop()
    assert fatal is not None or not reasons


@contextmanager
def held_syncs(monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[threading.Event, list[int]]]:
    """Block each fdatasync until the event is set, and record each call as it begins."""
    release, begun = threading.Event(), list[int]()
    real = os.fdatasync

    def sync(fd: int) -> None:
        begun.append(fd)
        release.wait()
        real(fd)

    with monkeypatch.context() as planted:
        planted.setattr(os, "fdatasync", sync)
        try:
            yield release, begun
        finally:
            release.set()


def plant(monkeypatch: pytest.MonkeyPatch, name: str, number: int) -> list[int]:
    """Make every call of ``os.name`` fail; returns the file descriptors it was called with."""
    calls: list[int] = []

    def fail(fd: int, *_: object) -> None:
        calls.append(fd)
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, name, fail)
    return calls
