"""``blixard vm clone`` and ``blixard vm rename``: requests and output."""

from __future__ import annotations

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, VmSpec
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1")


async def test_clone_is_awaited_and_stays_stopped(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    await run("vm", "stop", "web1")
    cluster.calls.clear()
    assert await run("vm", "clone", "web1", "web2") == (0, "web2 is stopped on n1\n", "")
    assert cluster.names() == ["CloneVm", "WaitVm"]
    assert cluster.calls[0].request == r.CloneVmRequest(
        name="web1", spec=VmSpec(name="web2"), power=Power.STOPPED
    )


async def test_clone_options_reach_the_request(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, "--no-start")
    options = ("--vcpus", "4", "--memory", "2GiB", "--label", "a=b", "--start", "--no-wait")
    result = await run("vm", "clone", "web1", "web2", *options)
    assert result.code == 0
    assert cluster.names()[-1] == "CloneVm"
    assert cluster.calls[-1].request == r.CloneVmRequest(
        name="web1",
        spec=VmSpec(name="web2", vcpus=4, memory_mib=2048, labels={"a": "b"}),
        update_mask=("vcpus", "memory_mib", "labels"),
        power=Power.RUNNING,
    )


async def test_rename_changes_the_name(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE)
    assert await run("vm", "rename", "web1", "shop") == (0, "web1 is renamed to shop\n", "")
    assert list(cluster.vms) == ["shop"]
    result = await run("vm", "rename", "web1", "shop")
    assert result.code == 1
    assert "there is no VM web1" in result.err


async def test_invalid_names_are_rejected_before_any_call(run: Run, cluster: ApiNode) -> None:
    for command in ("clone", "rename"):
        result = await run("vm", command, "web1", "a" * 10_000)
        assert result.code in {1, 2}
        assert "63" in result.err and len(result.err) < 1000
    assert cluster.names() == []


@pytest.mark.parametrize("command", ["clone", "rename"])
async def test_name_conflict_hints_at_the_existing_vm(
    run: Run, cluster: ApiNode, command: str
) -> None:
    await run(*CREATE)
    taken = BlixardError(Code.ALREADY_EXISTS, "VM web2 already exists", field="new_name")
    cluster.scripted.append(taken)
    assert (await run("vm", command, "web1", "web2")).err.endswith("hint: blixard vm show web2\n")


async def test_help_states_the_defaults(run: Run) -> None:
    assert "Default: 1h." in " ".join((await run("vm", "clone", "--help")).out.split())
    assert "Default in vm create: 1." in " ".join((await run("vm", "update", "--help")).out.split())


async def test_clone_from_a_snapshot_without_volumes(run: Run, cluster: ApiNode) -> None:
    await run("vm", "create", "web1", "--image", "tiny-debian:1")
    await run("vm", "clone", "web1", "web2", "--snapshot", "s1", "--no-volumes", "--no-wait")
    request = cluster.request("CloneVm")
    assert (request.from_snapshot, request.update_mask) == ("s1", ("disks",))


async def test_clone_into_another_pool(run: Run, cluster: ApiNode) -> None:
    await run("vm", "create", "web1", "--image", "tiny-debian:1")
    await run("vm", "clone", "web1", "web2", "--pool", "fast", "--no-wait")
    request = cluster.request("CloneVm")
    assert (request.spec.pool, request.update_mask) == ("fast", ("pool",))


async def test_clone_with_a_static_address(run: Run, cluster: ApiNode) -> None:
    await run("vm", "create", "web1", "--image", "tiny-debian:1")
    options = ("--nic", "network=lan,address=192.0.2.24/24", "--dns-server", "192.0.2.53")
    await run("vm", "clone", "web1", "web2", *options, "--no-wait")
    request = cluster.request("CloneVm")
    assert (request.spec.static_ips, request.spec.dns_servers) == (("192.0.2.24",), ("192.0.2.53",))
    assert set(request.update_mask) == {"nics", "dns_servers"}
