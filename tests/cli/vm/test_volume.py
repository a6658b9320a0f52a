"""``blixard volume``, and the volume and CD-ROM options of ``blixard vm``."""

from __future__ import annotations

import json
from functools import partial

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DiskSpec
from blixard.model.volume import Volume, VolumeState
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

CREATE = ("volume", "create", "data", "--size", "10GiB")
VM = ("vm", "create", "web1", "--image", "tiny-debian:1")


async def test_create_waits_until_the_volume_is_ready(run: Run, cluster: ApiNode) -> None:
    assert await run(*CREATE) == (0, "data is ready on n1, 10 GiB\n", "")
    assert cluster.names() == ["CreateVolume", "GetVolume"]
    assert cluster.calls[0].request.size_mib == 10240
    assert cluster.calls[1].request.wait_seconds == 300


async def test_no_wait_does_not_wait(run: Run, cluster: ApiNode) -> None:
    assert (await run(*CREATE, "--no-wait")).out == "data is creating on n1, 10 GiB\n"
    assert cluster.names() == ["CreateVolume"]


async def test_failed_volume_creation_is_an_error(run: Run, cluster: ApiNode) -> None:
    failed = Volume(name="data", state=VolumeState.FAILED, message="no space left")
    cluster.answer("GetVolume", r.VolumeReply(volume=failed))
    result = await run(*CREATE)
    assert (result.code, result.out) == (1, "")
    assert "no space left" in result.err


async def test_volume_list_and_show_output(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    await cluster.add_vm("web1", running=False, disks=(DiskSpec(volume="data"),))
    await cluster.add_vm("web2", running=False)
    # A resize that is in progress, without the fields that differ between runs.
    growing = partial(replace, size_mib=20480, uuid="", created_at_ms=0)
    cluster.edit("GetVolume", lambda reply: replace(reply, volume=growing(reply.volume)))
    cluster.edit(
        "ListVolumes", lambda reply: replace(reply, volumes=tuple(map(growing, reply.volumes)))
    )
    headers, row = (await run("volume", "list")).out.splitlines()
    assert headers.split() == ["NAME", "STATE", "NODE", "SIZE", "USED", "VM"]
    assert (row.startswith(" data  ready  n1    20 GiB  "), row.split()[-1]) == (True, "web1")
    assert (await run("volume", "list", "--vm", "web2", "-q")).out == ""
    assert (await run("volume", "list", "-q")).out == "data\n"
    used = " ".join(row.split()[5:-1])
    assert (await run("volume", "show", "data")).out == (
        " name         data\n"
        " tenant       default\n"
        " state        ready\n"
        " node         n1\n"
        " size         20 GiB\n"
        " size so far  10 GiB\n"
        f" space used   {used}\n"
        " attached to  web1\n"
    )
    shown = json.loads((await run("volume", "show", "data", "--output", "json")).out)
    assert (shown["name"], shown["size_mib"], shown["seen_mib"]) == ("data", 20480, 10240)


async def test_resize_and_delete(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    assert (await run("volume", "resize", "data", "--size", "20GiB")).out == (
        "data is ready on n1, 20 GiB\n"
    )
    assert (await run("volume", "delete", "data", "--yes")).out == "data is deleted\n"
    assert not cluster.node.state.volumes
    result = await run("volume", "show", "data")
    assert result.code != 0
    assert "no volume data" in result.err


async def test_delete_without_waiting_reports_the_pending_deletion(run: Run) -> None:
    await run(*CREATE)
    result = await run("volume", "delete", "data", "--yes", "--no-wait")
    assert result.out == "data is being deleted\n"


async def test_a_vm_gets_volumes_and_a_disc(run: Run, cluster: ApiNode) -> None:
    await run("volume", "create", "log", "--size", "1MiB")
    await cluster.add_image("disc")
    options = ("--volume", "data,size=10GiB", "--volume", "log,read-only", "--cdrom", "disc:1")
    assert (await run(*VM, *options)).code == 0
    spec = cluster.request("CreateVm").spec
    assert spec.disks == (
        DiskSpec(volume="data", size_mib=10240),
        DiskSpec(volume="log", read_only=True),
    )
    assert spec.cdrom == "disc:1"
    shown = (await run("vm", "show", "web1")).out
    assert "data 10 GiB, log 1 MiB read-only" in shown
    assert "disc:1" in shown


async def test_update_replaces_detaches_and_ejects(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    await run(*VM)
    await run("vm", "update", "web1", "--volume", "data")
    request = cluster.request("UpdateVm")
    assert (request.spec.disks, request.update_mask) == ((DiskSpec(volume="data"),), ("disks",))
    await run("vm", "update", "web1", "--no-volumes", "--cdrom", "")
    request = cluster.request("UpdateVm")
    assert (request.spec.disks, request.update_mask) == ((), ("disks", "cdrom"))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--volume", "data,size=x"), "'x' is not a size"),
        (("--volume", "data,fast"), "is not size=SIZE, bus="),
        (("--volume", "data,bus=ide"), "bus=virtio|sata|scsi"),
        (("--volume", "Data"), "'Data' is not valid"),
        (("--cdrom", "a b"), "'a b' is not valid"),
    ],
)
async def test_invalid_volume_options_are_rejected_before_any_call(
    run: Run, cluster: ApiNode, options: tuple[str, ...], message: str
) -> None:
    result = await run(*VM, *options)
    assert result.code != 0
    assert message in result.err
    assert cluster.calls == []


async def test_volume_conflicts_with_no_volumes(run: Run, cluster: ApiNode) -> None:
    result = await run("vm", "update", "web1", "--volume", "data", "--no-volumes")
    assert result.code == 2
    assert cluster.calls == []


@pytest.mark.usefixtures("silent_node")
async def test_update_fails_until_the_node_can_attach(run: Run, cluster: ApiNode) -> None:
    await run(*VM)
    attach = ("vm", "update", "web1", "--volume", "data,size=1MiB")
    error = BlixardError(Code.FAILED_PRECONDITION, "no free PCI port")
    cluster.node.fail = lambda call, _: error if call == "update" else None
    for _ in range(2):
        result = await run(*attach)
        assert result.code == 1 and "no free PCI port" in result.err
    assert (await run("vm", "wait", "web1", "--for", "applied")).code == 1
    cluster.node.fail = lambda call, _: None
    assert await run(*attach) == (0, "web1 is changed\n", "")


@pytest.mark.usefixtures("silent_node")
async def test_the_next_command_can_rely_on_an_update(run: Run, cluster: ApiNode) -> None:
    await run(*VM, "--no-start")
    await run("vm", "update", "web1", "--volume", "data,size=1MiB")
    assert cluster.node.state.volumes["data"].state is VolumeState.READY
    await run("vm", "update", "web1", "--no-volumes")
    assert not cluster.node.vm("web1").detaching
    assert (
        "--for applied" in (await run("vm", "update", "web1", "--disk", "64MiB", "--no-wait")).out
    )
