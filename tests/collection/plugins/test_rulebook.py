"""The collection's rulebook, run by the real ansible-rulebook against two daemons."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from tests.collection.plugins.conftest import damage_an_image, small_disk
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.system.e2e.conftest import ansible_environment

# The release gate installs the program into its own environment.
PROGRAM = shutil.which(ROOT / ".cache/rulebook/bin/ansible-rulebook") or "ansible-rulebook"

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(
        not (shutil.which(PROGRAM) and shutil.which("java")),
        reason="ansible-rulebook and Java are not both on PATH",
    ),
]


async def test_only_the_first_failing_disk_starts_a_drain(tmp_path: Path) -> None:
    with scratch_directory() as root:
        async with (
            Cluster(root, size=1, agents=1) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client,
        ):
            await client.upload_image(small_disk(root), "disk", "1")
            spec = VmSpec(name="web1", image="disk:1", memory_mib=128)
            await client.create_vm(spec, power=Power.RUNNING, on_node="n1")
            await client.wait_vm("web1", [WaitCondition.RUNNING])
            index, log = tmp_path / "index", tmp_path / "log"
            environment = {
                "BLIXARD_ENDPOINT": cluster.daemons["a1"].https_endpoint,
                "BLIXARD_CA_FILE": cluster.daemons["n1"].ca_file,
                "BLIXARD_TOKEN": await client.create_token("drain", Role.OPERATOR),
                "BLIXARD_EVENTS_TOKEN": await client.create_token("events", Role.AUDITOR),
                "BLIXARD_INDEX_FILE": str(index),
                "PYTHONPATH": "",  # the source must find the collection without help
                "PYTHONUNBUFFERED": "1",
            }
            process = start(log, environment)
            try:
                await wait_for_text("index", index, process)
                await asyncio.to_thread(damage_an_image, cluster.daemons["n1"])
                await wait_for_text("PLAY RECAP", log, process)
                # Actions run in order, so the third report shows that the second is fully handled.
                for name in ("second", "third"):
                    await asyncio.to_thread(damage_an_image, cluster.daemons["a1"], name)
                    await wait_for_text(
                        f"Disk failure on a1: image_damaged, image/{name}", log, process
                    )
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
                print(log.read_text())
            drains = {event.resource async for event in client.audit_events(method="DrainNode")}
            assert drains == {"node/n1"}
            # Fake guests cannot migrate between processes, so web1 stays on its node.
            nodes = {node.name: (node.state, node.reason) for node in (await client.nodes()).nodes}
            assert nodes == {
                "n1": ("cordoned", "disk failure (image_damaged)"),
                "a1": ("active", ""),
            }
            (vm,) = await client.list_vms()
            assert (vm.node, vm.status.state) == ("n1", VmState.RUNNING)


def start(log: Path, environment: dict[str, str]) -> subprocess.Popen[bytes]:
    with log.open("wb") as output:
        return subprocess.Popen(
            [
                *(PROGRAM, "--rulebook", "blixard.core.drain_failed_disk"),
                *("--inventory", str(ROOT / "inventories" / "localhost.yml")),
                *("--env-vars", "BLIXARD_EVENTS_TOKEN,BLIXARD_INDEX_FILE"),
            ],
            cwd=log.parent,
            env=ansible_environment(log.parent / "ansible", environment),
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )


async def wait_for_text(text: str, file: Path, process: subprocess.Popen[bytes]) -> None:
    async with asyncio.timeout(600):
        while not file.exists() or text not in file.read_text():
            assert process.poll() is None, "ansible-rulebook has ended"
            await asyncio.sleep(0.2)  # polling: a regular file sends no notifications
