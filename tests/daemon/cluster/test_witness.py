"""Two hosts and a witness, as real daemons. The witness has neither libvirt nor QEMU."""

from __future__ import annotations

import asyncio
import subprocess
from pathlib import Path

import pytest

from blixard import __version__
from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError, Reason
from blixard.model.replicated.members import MemberRole
from blixard.model.vm import VmSpec
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import free_address, host, join
from tests.support.programs.command import run_command
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.security.sign_in import redeem
from tests.support.waiting import is_unavailable, until

pytestmark = pytest.mark.slow

WITHOUT_HYPERVISOR = "import os, sys\nsys.modules['libvirt'] = None\nos.environ['PATH'] = ''\n"


def start_witness(daemons: Daemons) -> DaemonProcess:
    settings = {
        "cluster.bind_address": free_address(),
        "node.witness": "true",
        "vm.backend": "libvirt",
    }
    witness = daemons(name="w", settings=settings, prelude=WITHOUT_HYPERVISOR)
    witness.start()
    return witness


async def wait_for(daemon: DaemonProcess, *, voters: int, leaders: set[str]) -> None:
    async with AsyncClient(daemon.endpoint) as client:

        async def is_settled() -> bool:
            reply = await client.members()
            return reply.leader in leaders and sum(m.votes for m in reply.members) == voters

        await until(is_settled, ignore=is_unavailable)


def key_files(daemon: DaemonProcess) -> set[str]:
    return {path.name for path in (daemon.data_dir / "pki").iterdir()} & {"ca.key", "secrets.key"}


async def test_two_hosts_and_a_witness_survive_the_loss_of_a_host(
    daemons: Daemons, tmp_path: Path
) -> None:
    disk = tmp_path / "disk.raw"
    disk.write_bytes(bytes(1 << 20))
    n1, n2 = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2")]
    witness = await asyncio.to_thread(start_witness, daemons)
    with pytest.raises(AssertionError, match="even number of other voters"):
        await join(n1, witness, MemberRole.VOTER)
    await join(n1, n2, MemberRole.VOTER)
    await join(n1, witness, MemberRole.VOTER)
    await wait_for(witness, voters=3, leaders={"n1"})

    async with AsyncClient(witness.endpoint) as client, AsyncClient(n2.endpoint) as on_n2:
        record = (await client.members()).members[2]
        assert (record.name, record.witness, record.version) == ("w", True, __version__)
        assert [node.name for node in (await client.nodes()).nodes] == ["n1", "n2"]
        before = (await client.member_certificate()).certificate.serial
        assert (await client.renew_certificate()).certificate.serial != before
        assert (key_files(witness), key_files(n2)) == (set(), {"ca.key", "secrets.key"})
        assert await client.backup_state(tmp_path / "state") > 0
        link = await client.create_sign_in_link()
        assert (await asyncio.to_thread(redeem, witness, link.url))["token"]
        for refused in (
            client.upload_image(disk, "tiny", "1"),
            client.transfer_leadership("w"),
            client.drain_node("w"),
        ):
            with pytest.raises(BlixardError) as raised:
                await refused
            assert raised.value.reason == Reason.WITNESS

        # The witness gets a newer log than n2, so only the witness can win the next election.
        await asyncio.to_thread(n2.kill)
        await client.cordon_node("n1")
        await asyncio.to_thread(n1.kill)
        await asyncio.to_thread(n2.start)
        await wait_for(witness, voters=3, leaders={"n2"})
        assert "transferring leadership" in witness.log_path.read_text()

        # The host can decrypt user-data that was sent through the witness.
        await on_n2.upload_image(disk, "tiny", "1")
        spec = VmSpec(name="web", image="tiny:1", memory_mib=64, user_data="#cloud-config\n")
        await client.create_vm(spec)
        await client.start_vm("web")

        async def is_running() -> bool:
            return (await client.vm("web")).status.state == "running"

        await until(is_running, ignore=is_unavailable)
        await asyncio.to_thread(n1.start)

    status = await asyncio.to_thread(run_command, "cluster", "status", BLIXARD_ENDPOINT=n2.endpoint)
    assert "voter (witness)" in status.stdout
    await asyncio.to_thread(witness.stop)
    recovery = await asyncio.to_thread(
        subprocess.run,
        [*witness.command(), "--recover", "--yes"],
        capture_output=True,
        text=True,
        cwd=ROOT,
    )
    assert (recovery.returncode, "is a witness" in recovery.stderr) == (1, True)
    async with AsyncClient(n2.endpoint) as client:
        await client.remove_member("w")
    await wait_for(n2, voters=2, leaders={"n1", "n2"})
