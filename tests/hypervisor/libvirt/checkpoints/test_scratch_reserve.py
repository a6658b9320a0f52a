"""Scratch files leave a reserve for the Raft log and the journal. These tests need no libvirt."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest

from blixard.hypervisor.libvirt.checkpoints import scratch
from blixard.model.errors import BlixardError, Code


async def test_export_does_not_begin_inside_the_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scratch, "_spare_bytes", lambda directory: -1)
    disks, paths = Mock(), Mock()
    disks.files.writable = [Mock()]
    paths.local_path = lambda name: tmp_path / "missing" / "scratch"
    with pytest.raises(BlixardError, match="free at least 1 MiB") as caught:
        await scratch.ScratchSpace(disks, paths, None).create(AsyncExitStack())
    assert caught.value.code is Code.RESOURCE_EXHAUSTED


async def test_space_counts_as_full_before_the_guest_reaches_the_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    readings = [1000, 700, 400, 100, -200]
    monkeypatch.setattr(scratch, "_spare_bytes", lambda directory: readings.pop(0))
    monkeypatch.setattr(scratch, "POLL_SECONDS", 0)
    assert await scratch.wait_until_full(tmp_path, asyncio.Event())
    assert readings == [100, -200]
