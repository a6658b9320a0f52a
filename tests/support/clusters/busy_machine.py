"""Relaxes the deadlines of in-process daemons, for tests that inject no faults."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import pytest

from blixard.consensus.raft.options import Options
from blixard.daemon.cluster import engines
from blixard.services.pools import service as pool_service

DEADLINE_SECONDS = 300.0


def tolerate_load(patch: pytest.MonkeyPatch) -> None:
    """Keep a pause of this process from causing an election, or from leaving a pool unexamined.

    Fewer heartbeats also save much of an idle cluster's processor time.
    """
    options = partial(
        Options,
        tick_seconds=0.5,
        leader_wait_seconds=DEADLINE_SECONDS,
        stall_seconds=DEADLINE_SECONDS,
        hung_seconds=DEADLINE_SECONDS,
    )
    patch.setattr(engines, "raft_options", SimpleNamespace(Options=options))
    patch.setattr(pool_service, "EXAMINE_SECONDS", DEADLINE_SECONDS)
