"""The health loop finds the guests that a reset of the host would end."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec import UNSET

from blixard.aiokit.watermark import Watermark
from blixard.guard.processes import guest_uuids
from blixard.model.replicated.commands import Body
from blixard.model.replicated.health import NodeHealth
from blixard.model.replicated.records import Outcome
from blixard.reconcile.host import health_loop
from tests.support.clusters.ha_model import HaCluster
from tests.support.vm.guard import stand_in_guests


@pytest.mark.parametrize("is_foreign", [False, True])
async def test_foreign_guest_beside_a_hung_pool(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_foreign: bool
) -> None:
    monkeypatch.setattr(health_loop, "INTERVAL_SECONDS", 0.01)
    cluster, checks = HaCluster(), asyncio.Queue[NodeHealth]()
    cluster.add_pool_vm()
    cluster.report_pool("n1", "/mnt/nas does not respond")

    async def propose(body: Body) -> Outcome:
        return cluster.propose(body, "n1")

    with stand_in_guests(tmp_path) as start:
        started = {start().uuid} if is_foreign else set()  # Other tests run guests too.
        ports = health_loop.HealthPorts(
            node="n1",
            state=lambda: cluster.state,
            watch=Watermark().watch,
            propose=propose,
            data_dir=tmp_path,
            on_check=checks.put_nowait,
            guest_uuids=lambda: guest_uuids() & started | {"web"},
        )
        loop = health_loop.HealthLoop(ports, on_failure=lambda error: pytest.fail(repr(error)))
        assert not loop.has_only_own_guests()
        loop.start()
        health = await checks.get()
        await loop.close()
    assert loop.has_only_own_guests() != is_foreign
    assert health.has_foreign_guests is (True if is_foreign else UNSET)
