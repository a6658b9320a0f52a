"""The start order of a site recovery."""

from __future__ import annotations

import asyncio

from blixard.cli.cluster.recovery_start_order import start_in_order
from blixard.model.vm import Vm, VmSpec


async def test_a_tenant_waits_only_for_itself_and_the_default_tenant() -> None:
    places = [("red", 2), ("blue", 3), ("red", 1), ("default", 0)]
    vms = [
        Vm(spec=VmSpec(name=f"{tenant}{order}", autostart_order=order), tenant=tenant)
        for tenant, order in places
    ]
    started, blue_runs = [], asyncio.Event()

    async def start(name: str) -> int:
        if name == "red1":
            await blue_runs.wait()
        started.append(name)
        if name != "blue3":
            return 0
        blue_runs.set()
        return 3600  # No VM waits for this delay.

    await start_in_order(vms, start)
    assert started == ["default0", "blue3", "red1", "red2"]
