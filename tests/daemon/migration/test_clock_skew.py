"""Real daemons: a node whose clock is wrong is refused as a migration target."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.conftest import Daemons
from tests.daemon.cluster.test_clock_skew import SIX_HOURS, cluster
from tests.support.waiting import is_unavailable, until

pytestmark = pytest.mark.long  # three daemons, and two rounds of clock comparisons


async def test_node_is_refused_as_a_target_while_its_clock_is_wrong(
    daemons: Daemons, tmp_path: Path
) -> None:
    hosts = await cluster(daemons, 3)
    disk = tmp_path / "disk.img"
    disk.write_bytes(b"x" * 2**20)
    async with hosts["n1"].client() as client:
        await client.upload_image(disk, "tiny", "1")
        spec = VmSpec(name="web1", image="tiny:1", memory_mib=64)
        await client.create_vm(spec, power=Power.RUNNING, on_node="n1")
        await client.wait_vm("web1", [WaitCondition.RUNNING])

        async def is_refused() -> bool:
            try:
                await client.migrate_vm("web1", "n2", dry_run=True)
            except BlixardError as error:
                return "the clock of node n2 is wrong" in error.message
            return False

        async def is_accepted() -> bool:
            return not await is_refused()

        hosts["n2"].clock.set(SIX_HOURS)
        await until(is_refused, ignore=is_unavailable)
        assert (await client.migrate_vm("web1", dry_run=True)).target == "n3"
        hosts["n2"].clock.set(0)
        await until(is_accepted, ignore=is_unavailable)
