"""Patches the store's system calls, randomness and logging, and builds the initial state."""

from __future__ import annotations

import gc
import sys
import warnings
from asyncio.events import _set_running_loop
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from logging import CRITICAL
from random import Random
from typing import Any, NoReturn

import structlog
from rpds import HashTrieMap

from blixard.aiokit import tasks
from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft import member
from blixard.consensus.storage import durable, files, lock, log, segment
from blixard.consensus.storage.raft import bootstrap, extent, snapshot_receiver
from blixard.consensus.storage.raft.identity import Identity
from blixard.fileio import sync
from blixard.model.image import ImageFormat
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.records import ImageRecord
from blixard.state import codec
from blixard.state.cluster import ClusterState
from tests.system.sim.nodes.clients import IMAGE, node_record
from tests.system.sim.nodes.clock import Loop
from tests.system.sim.nodes.instrumented import WatchedCore
from tests.system.sim.nodes.membership import TOKEN, record
from tests.system.sim.nodes.options import Options
from tests.system.sim.nodes.process import node_name
from tests.system.sim.nodes.system import SimulatedPath, System

# Member IDs are never reused, so these are all the IDs that a run can use.
NUMBERS = range(1, 13)
SEGMENTS_KEPT = 64

_SYSTEM_USERS = (files, lock, log, segment, sync, durable, bootstrap, extent, snapshot_receiver)


@contextmanager
def simulated(random: Random) -> Iterator[System]:
    """Run the store on simulated disks, observe the Raft core, and disable logging."""
    system = System(random.randbytes)
    patches: list[tuple[Any, str, Any]] = [(module, "os", system) for module in _SYSTEM_USERS]
    patches += [
        (lock, "fcntl", system),
        (member, "RawNode", WatchedCore),
        # A restarted node scans the same segments again, so the results are cached.
        (segment, "scan", lru_cache(maxsize=SEGMENTS_KEPT)(segment.scan)),
    ]
    before = [(owner, name, getattr(owner, name)) for owner, name, _ in patches]
    configuration = structlog.get_config()
    quiet_logger = structlog.make_filtering_bound_logger(CRITICAL)
    structlog.configure(wrapper_class=quiet_logger, processors=[_drop])
    try:
        for owner, name, new in patches:
            setattr(owner, name, new)
        with _uncollected():
            yield system
    finally:
        for owner, name, old in before:
            setattr(owner, name, old)
        structlog.configure(**configuration)


@contextmanager
def _uncollected() -> Iterator[None]:
    """Disable garbage collection during a run.

    Collecting an unfinished task would run its cleanup in the middle of another node's work. Errors
    from that cleanup are suppressed at the end.
    """
    unraisable = sys.unraisablehook
    gc.disable()
    try:
        yield
    finally:
        _set_running_loop(None)
        tasks._running -= {task for task in tasks._running if isinstance(task.get_loop(), Loop)}
        sys.unraisablehook = lambda _: None
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # some coroutines never started
            gc.collect()
        sys.unraisablehook = unraisable
        gc.enable()


def _drop(*_: object) -> NoReturn:
    raise structlog.DropEvent


def identity(number: int) -> Identity:
    """Return a member's identity."""
    return Identity(cluster_id="c", node_id=number, incarnation=1)


def bootstrap_node(
    place: SimulatedPath, number: int, voters: tuple[int, ...], options: Options
) -> None:
    """Create the data directory of an initial voter."""
    state = codec.encode_parts(_first_state(voters, options))
    bootstrap.create_for_bootstrap(place, identity(number), ConfState(voters=voters), state)


def _first_state(voters: tuple[int, ...], options: Options) -> ClusterState:
    names = [node_name(number) for number in NUMBERS]
    image = ImageRecord(
        name=IMAGE,
        version="1",
        sha256="0" * 64,
        format=ImageFormat.QCOW2,
        size_bytes=1,
        virtual_size_bytes=2**30,
        holders=tuple(names),
    )
    members = [
        record(number, MemberRole.VOTER) for number in voters if options.membership_by_commands
    ]
    return ClusterState(
        cluster_id="c",
        result_window_ms=options.result_window_ms,
        evicted_ms=0,
        level=FEATURE_LEVEL,
        nodes=HashTrieMap({node_name(number): node_record(number) for number in NUMBERS}),
        images=HashTrieMap({image.key: image}),
        members=HashTrieMap({member.name: member for member in members}),
        enrolments=HashTrieMap({TOKEN.id: TOKEN}),
    )
