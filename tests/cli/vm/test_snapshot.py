"""``blixard vm snapshot``: requests and output."""

from __future__ import annotations

import json
import re
import time

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, SnapshotState, VmSnapshot
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

SNAPSHOT = ("vm", "snapshot")
TAKE = (*SNAPSHOT, "create", "web1", "clean")


@pytest.fixture(autouse=True)
async def vm(run: Run, cluster: ApiNode) -> None:
    await run("vm", "create", "web1", "--image", "tiny-debian:1")
    cluster.calls.clear()


async def test_create_waits_until_it_is_ready(run: Run, cluster: ApiNode) -> None:
    result = await run(*TAKE, "--description", "as installed", "--timeout", "90s")
    assert result == (0, "snapshot clean of web1 is ready, with the guest's memory\n", "")
    assert cluster.names() == ["CreateVmSnapshot", "WaitVmSnapshot"]
    requested, waited = (call.request for call in cluster.calls)
    assert (requested.name, requested.snapshot, requested.description) == (
        "web1",
        "clean",
        "as installed",
    )
    assert (waited.snapshot, waited.timeout_seconds) == ("clean", 90)


async def test_no_wait_returns_while_the_operation_is_pending(run: Run, cluster: ApiNode) -> None:
    result = await run(*TAKE, "--no-wait")
    assert result.out == "snapshot clean of web1 is creating\n"
    assert cluster.names() == ["CreateVmSnapshot"]
    wait = r.WaitVmSnapshotRequest(name="web1", snapshot="clean", timeout_seconds=60)
    await cluster.node.call("VmService/WaitVmSnapshot", wait)
    # The revert stays pending for as long as the hypervisor is unavailable.
    cluster.node.fail = lambda operation, uuid: BlixardError(Code.UNAVAILABLE, "no hypervisor")
    result = await run(*SNAPSHOT, "revert", "web1", "clean", "--no-wait", "--yes")
    assert result.out == "web1 is being reverted to clean\n"
    result = await run(*SNAPSHOT, "list", "web1")
    assert result.err == "web1 is being reverted to clean\n"
    result = await run("vm", "show", "web1")
    assert " snapshots     clean\n reverting to  clean\n" in result.out


async def test_snapshot_list_output(run: Run, cluster: ApiNode) -> None:
    later = VmSnapshot(name="later", created_at_ms=1_800_000_000_000)
    clean = replace(
        later,
        name="clean",
        description="as installed",
        state=SnapshotState.READY,
        memory=True,
        power=Power.RUNNING,
        disk_mib=2048,
    )
    cluster.answer("ListVmSnapshots", r.ListVmSnapshotsReply(snapshots=(clean, later)))
    result = await run(*SNAPSHOT, "list", "web1")
    assert result.out == (
        " NAME   STATE     CONTENT               DISK   USED  CREATED                  "
        "DESCRIPTION\n"
        " clean  ready     running, with memory  2 GiB  -     2027-01-15 08:00:00 UTC  "
        "as installed\n"
        " later  creating  stopped               -      -     2027-01-15 08:00:00 UTC  -\n"
    )
    assert (await run(*SNAPSHOT, "list", "web1", "-q")).out == "clean\nlater\n"
    found = json.loads((await run(*SNAPSHOT, "list", "web1", "-o", "json")).out)
    assert [(item["name"], item["state"], item["memory"]) for item in found] == [
        ("clean", "ready", True),
        ("later", "creating", False),
    ]


@pytest.mark.parametrize(
    ("words", "power"),
    [
        ((), None),
        (("--power", "as-it-was"), None),
        (("--power", "running"), Power.RUNNING),
        (("--power", "stopped"), Power.STOPPED),
    ],
)
async def test_revert_sets_the_requested_power_state(
    run: Run, cluster: ApiNode, words: tuple[str, ...], power: Power | None
) -> None:
    await run(*TAKE)
    cluster.calls.clear()
    result = await run(*SNAPSHOT, "revert", "web1", "clean", "--yes", *words)
    state = "stopped" if power is Power.STOPPED else "running"
    assert result[:2] == (0, f"web1 is reverted to clean; web1 is {state} on n1\n")
    assert re.fullmatch(r"snapshot clean is [\d.]+ \w+ old\n", result.err)
    assert cluster.names() == ["RevertVmSnapshot", "WaitVmSnapshot"]
    assert cluster.calls[0].request.power is power


async def test_delete_removes_the_snapshot(run: Run, cluster: ApiNode) -> None:
    await run(*TAKE)
    result = await run(*SNAPSHOT, "delete", "web1", "clean", "--yes", "-o", "json")
    assert json.loads(result.out)["snapshots"] == []
    await run(*TAKE)
    result = await run(*SNAPSHOT, "delete", "web1", "clean", "--yes")
    assert result == (0, "snapshot clean of web1 is deleted\n", "")


@pytest.mark.parametrize("action", ["delete", "revert"])
async def test_destructive_commands_ask_for_confirmation(
    run: Run, cluster: ApiNode, action: str
) -> None:
    result = await run(*SNAPSHOT, action, "web1", "clean")
    assert result.code == 2
    assert result.err.endswith("? Cannot ask without a terminal\nhint: add --yes to confirm\n")
    assert set(cluster.names()) <= {"ListVmSnapshots"}


async def test_the_question_before_a_revert_names_the_age(run: Run, cluster: ApiNode) -> None:
    old = VmSnapshot(name="clean", created_at_ms=int(time.time() - 31 * 86400) * 1000)
    cluster.answer("ListVmSnapshots", r.ListVmSnapshotsReply(snapshots=(old,)))
    result = await run(*SNAPSHOT, "revert", "web1", "clean")
    assert "to snapshot clean, which is 31 days old, and discard" in result.err


async def test_unknown_snapshot_hints_at_the_list(run: Run) -> None:
    result = await run(*SNAPSHOT, "delete", "web1", "clean", "--yes")
    assert result.code == 1
    assert result.err.endswith("hint: blixard vm snapshot list web1\n")


async def test_failed_snapshot_is_an_error(run: Run, cluster: ApiNode) -> None:
    cluster.scripted = [BlixardError(Code.RESOURCE_EXHAUSTED, "no space left", field="snapshot")]
    result = await run(*TAKE)
    assert (result.code, result.out) == (1, "")
    assert "no space left" in result.err


async def test_vm_details_mark_a_failed_snapshot(run: Run, cluster: ApiNode) -> None:
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "no space left")
    cluster.node.fail = lambda operation, uuid: full if operation == "snapshot_create" else None
    assert (await run(*TAKE)).code == 1
    assert " clean (failed)\n" in (await run("vm", "show", "web1")).out


async def test_every_command_has_an_example(run: Run) -> None:
    for action in ("create", "list", "delete", "revert"):
        result = await run(*SNAPSHOT, action, "--help")
        assert f"blixard vm snapshot {action} web1" in " ".join(result.out.split())


async def test_disk_only_omits_the_memory(run: Run) -> None:
    assert await run(*TAKE, "--disk-only") == (0, "snapshot clean of web1 is ready\n", "")
    assert "disks only" in (await run(*SNAPSHOT, "list", "web1")).out
