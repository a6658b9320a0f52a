"""VM replication: how options reach the spec, and how the status is displayed."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.standby import Protect, Protection, Standby
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

CREATE = ("vm", "create", "web1", "--image", "tiny-debian:1")


def report(cluster: ApiNode, **status: Any) -> None:
    """Make the node report these fields in the status of web1."""
    vm = cluster.vms["web1"]
    vm = replace(vm, status=replace(vm.status, **status))
    cluster.answer("ListVms", r.ListVmsReply(vms=(vm,)))
    cluster.answer("GetVmStatus", r.VmReply(vm=vm))


async def test_update_changes_only_the_given_replication_options(
    run: Run, cluster: ApiNode
) -> None:
    await run(*CREATE, "--copy-every", "5m")
    assert cluster.vms["web1"].spec.protect == Protect(copies=1, every_seconds=300)
    await run("vm", "update", "web1", "--copies", "2")
    await run("vm", "update", "web1", "--vcpus", "2")
    assert cluster.vms["web1"].spec.protect == Protect(copies=2, every_seconds=300)
    await run("vm", "update", "web1", "--copy-every", "30 s")
    assert cluster.vms["web1"].spec.protect == Protect(copies=2, every_seconds=30)
    refused = await run("vm", "update", "web1", "--copies", "4")
    assert "protect.copies: 4 is out of range: 0 to 3 copies" in refused.err
    refused = await run("vm", "update", "web1", "--copy-every", "2d")
    assert "protect.every_seconds: 172800 is out of range" in refused.err


async def test_quiescing_is_set_separately(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, "--quiesce-replicas", "auto")
    assert "replicas: auto, backups: auto" in (await run("vm", "show", "web1")).out
    await run("vm", "update", "web1", "--quiesce-backups", "never")
    assert "replicas: auto, backups: never" in (await run("vm", "show", "web1")).out


async def test_damage_is_shown(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, "--copies", "1")
    damaged = Standby(node="demo2", late=True, damaged=True)
    report(
        cluster,
        protection=Protection(copies=(damaged,), late=True),
        disk_damage="volume data has a damaged header",
    )
    listed, shown = (await run("vm", "list")).out, (await run("vm", "show", "web1")).out
    assert "(disk damaged)" in listed
    assert "damaged on demo2" in listed
    assert "volume data has a damaged header" in shown
    assert "demo2: damaged" in shown


async def test_replicas_are_shown_with_their_lag(run: Run, cluster: ApiNode) -> None:
    await run(*CREATE, "--copies", "2", "--copy-every", "1m")
    report(cluster, protection=None)
    assert "COPY" not in (await run("vm", "list")).out
    old = Standby(node="demo2", taken_at_ms=1, age_seconds=540, size_bytes=1 << 30, late=True)
    seen = Protection(
        copies=(old, Standby(node="demo3", late=True)),
        taken_at_ms=1,
        age_seconds=540,
        late=True,
        message="demo3: its disk is full",
    )
    report(cluster, protection=seen)
    assert "9 min on demo2 (late)" in (await run("vm", "list")).out
    shown = (await run("vm", "show", "web1")).out
    assert "2 replicas, every 60 s" in shown
    assert "demo2: 9 min old (late), 1.0 GiB; demo3: not complete yet" in shown
    assert "demo3: its disk is full" in shown
