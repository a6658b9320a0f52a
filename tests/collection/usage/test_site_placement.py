"""A site playbook with volumes and anti-affinity does not depend on the node that it calls."""

from __future__ import annotations

import asyncio
import re
from functools import partial
from pathlib import Path

import pytest

from tests.collection.conftest import Play
from tests.collection.modules.conftest import result_of
from tests.collection.test_rolling_migration_live import NAMES, Cluster

pytestmark = pytest.mark.long
VMS = ("db1", "db2", "db3")
VM = {"image": "tiny:1", "memory": 64, "state": "started", "placement": {"apart": ["db"]}}
SITE = [
    *({"blixard.core.blixard_volume": {"name": f"{vm}-data", "size": "16MiB"}} for vm in VMS),
    *(
        {"blixard.core.blixard_vm": {"name": vm, "disks": [{"volume": f"{vm}-data"}], **VM}}
        for vm in VMS
    ),
]


@pytest.mark.parametrize("called", NAMES)
async def test_placement_and_check_mode(
    called: str, cluster: Cluster, play: Play, tmp_path: Path
) -> None:
    (image := tmp_path / "tiny.img").write_bytes(b"\1" * 2**20)
    task = partial(result_of, endpoint=cluster.endpoints[called])
    options = {"name": "tiny", "version": "1", "path": str(image), "prefetched": ["all"]}
    await asyncio.to_thread(task, "image", **options)
    await cluster.until(lambda state: len(state.images["tiny:1"].sources) == len(NAMES))

    async def count_changes(*flags: str) -> int:
        run = partial(play, SITE, *flags, BLIXARD_ENDPOINT=cluster.endpoints[called])
        done = await asyncio.to_thread(run)
        assert done.returncode == 0, done.stdout[-3000:] + done.stderr
        return int(re.findall(r"changed=(\d+)", done.stdout)[-1])

    assert [await count_changes(*flags) for flags in (["--check"], [], ["--check"])] == [6, 6, 0]
    state = cluster.state(called)
    assert [vm.node for vm in state.vms_sorted()] == list(NAMES)
    assert [volume.node for volume in state.volumes_sorted()] == list(NAMES)
