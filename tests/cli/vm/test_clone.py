"""``blixard vm clone`` and ``blixard vm rename``, from their arguments to what they ask for."""

from __future__ import annotations

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, VmSpec
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1")


async def test_a_clone_is_waited_for_and_stays_off(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    await run("vm", "stop", "web1")
    cluster.calls.clear()
    assert await run("vm", "clone", "web1", "web2") == (0, "web2 is stopped on n1\n", "")
    assert cluster.names() == ["CloneVm", "WaitVm"]
    assert cluster.calls[0].request == r.CloneVmRequest(
        name="web1", spec=VmSpec(name="web2"), power=Power.STOPPED
    )


async def test_what_is_to_differ_is_asked_for(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, "--no-start")
    options = ("--vcpus", "4", "--memory", "2GiB", "--label", "a=b", "--start", "--no-wait")
    ran = await run("vm", "clone", "web1", "web2", *options)
    assert ran.code == 0
    assert cluster.names()[-1] == "CloneVm"
    assert cluster.calls[-1].request == r.CloneVmRequest(
        name="web1",
        spec=VmSpec(name="web2", vcpus=4, memory_mib=2048, labels={"a": "b"}),
        update_mask=("vcpus", "memory_mib", "labels"),
        power=Power.RUNNING,
    )


async def test_rename(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    assert await run("vm", "rename", "web1", "shop") == (0, "web1 is shop now\n", "")
    assert list(cluster.vms) == ["shop"]
    ran = await run("vm", "rename", "web1", "shop")
    assert ran.code == 1
    assert "there is no VM web1" in ran.err


async def test_bad_names_are_refused_here(run: Run, cluster: ApiNode) -> None:
    for command in ("clone", "rename"):
        ran = await run("vm", command, "web1", "a" * 10_000)
        assert ran.code in {1, 2}
        assert "63" in ran.err and len(ran.err) < 1000
    assert cluster.names() == []


@pytest.mark.parametrize("command", ["clone", "rename"])
async def test_a_taken_name_is_the_one_to_look_at(run: Run, cluster: ApiNode, command: str) -> None:
    await run(*CREATE)
    taken = BlixardError(Code.ALREADY_EXISTS, "VM web2 exists already", field="new_name")
    cluster.scripted.append(taken)
    assert (await run("vm", command, "web1", "web2")).err.endswith("hint: blixard vm show web2\n")


async def test_the_help_says_how_long_a_clone_is_waited_for(run: Run) -> None:
    assert "Default: 1h." in (await run("vm", "clone", "--help")).out
    assert "A new VM's default: 1." in " ".join((await run("vm", "update", "--help")).out.split())


async def test_a_snapshot_and_the_root_disk_alone(run: Run, cluster: ApiNode) -> None:
    await run("vm", "create", "web1", "--image", "tiny-debian:1")
    await run("vm", "clone", "web1", "web2", "--snapshot", "s1", "--no-volumes", "--no-wait")
    request = cluster.request("CloneVm")
    assert (request.from_snapshot, request.update_mask) == ("s1", ("disks",))
