"""Speeds up the state checks of real daemons, and compares their states independently."""

from __future__ import annotations

import re
from collections.abc import Collection
from functools import partial

import aiohttp

from blixard.client.aio import AsyncClient
from blixard.model import requests as r
from blixard.schema.methods import BY_KEY
from blixard.state import codec
from blixard.state.nodes.state_backup import unpack
from tests.support.programs.daemon import DaemonProcess
from tests.support.waiting import until

FREQUENT_CHECKS = """
import blixard.daemon.runtime as runtime, blixard.services.usage.gathering as gathering
def frequent_checks(ports, machine, seconds, on_failure, loop=runtime.StateCheckLoop):
    return loop(ports, machine, 2, on_failure)
runtime.StateCheckLoop, gathering.CACHED_ANSWERS_MAX = frequent_checks, 0
"""
"""A daemon's prelude. Cached observations would be older than the checks."""


async def assert_equal_states(daemons: Collection[DaemonProcess]) -> None:
    """Wait until each daemon has completed a check, and compare the states at the newest check."""
    index = max([await until(partial(_checked_index, d), poll_seconds=1) for d in daemons])
    first, *others = [await _digests(daemon, index) for daemon in daemons]
    assert others == [first] * len(others)


async def _checked_index(daemon: DaemonProcess) -> int:
    async with (
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(daemon.ready["http_unix"])) as http,
        http.get("http://localhost/metrics") as reply,
    ):
        found = re.search(r"(?m)^blixard_state_checked_index (\d+)", await reply.text())
    return int(found[1]) if found else 0


async def _digests(daemon: DaemonProcess, index: int) -> dict[str, str]:
    content = b""
    async with AsyncClient(daemon.endpoint) as client:
        while True:
            request = r.ReadStateRequest(index=index, offset=len(content))
            part = await client.call(BY_KEY["MemberService/ReadState"], request)
            assert isinstance(part, r.BackupPart)
            if not part.data:
                return codec.table_digests(unpack(content))
            content += part.data
