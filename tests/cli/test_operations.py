"""``blixard vm migrate`` and ``blixard operation``, from their arguments to what they print."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal

import pytest
from msgspec.structs import replace

from blixard.cli.views.operations import picture
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationState
from blixard.model.vm import Vm, VmSpec, VmState, VmStatus
from tests.cli.conftest import Run, Spawn
from tests.support.memory_cluster import MemoryCluster

MOVE = ("vm", "migrate", "web1")
MOVED = "web1 moved from demo1 to demo2 in 14.3 s; its guest stood still for 0.12 s\n"


@pytest.fixture(autouse=True)
def vms(cluster: MemoryCluster) -> None:
    on = VmStatus(state=VmState.RUNNING)
    for name in ("web1", "web2", "web3"):
        cluster.vms[name] = Vm(spec=VmSpec(name=name), node="demo1", status=on)


async def test_a_move_is_watched_to_its_end(run: Run, cluster: MemoryCluster) -> None:
    ran = await run(*MOVE, "--to", "demo2", "--live", "--force", "--limit", "1GiB")
    assert ran == (0, MOVED, "")
    assert cluster.names() == ["MigrateVm", "FollowOperation"]
    asked = cluster.calls[0].request
    assert (asked.vm_name, asked.target_node_id, asked.mib_per_second) == ("web1", "demo2", 1024)
    assert (asked.live_migration, asked.force, asked.offline, asked.dry_run) == (
        *(True, True),
        *(False, False),
    )


async def test_a_dry_run_says_how_much_and_how_long(run: Run, cluster: MemoryCluster) -> None:
    ran = await run(*MOVE, "--dry-run")
    assert ran.out == (
        "web1 would move from demo1 to demo2, while it runs: 1.2 GiB, about 14 s\n"
        "  open connections end\n"
    )
    assert not cluster.operations.found
    ran = await run(*MOVE, "--dry-run", "-o", "json")
    assert json.loads(ran.out)["seconds_left"] == 14


async def test_several_go_side_by_side(run: Run, cluster: MemoryCluster) -> None:
    ran = await run("vm", "migrate", "web2", "web1", "--no-wait")
    assert (ran.code, len(ran.out.splitlines())) == (0, 2)
    assert ran.out.startswith("web2 is on its way from demo1 to demo2: blixard operation follow 00")
    several = json.loads((await run("vm", "migrate", "web3", "web1", "-o", "json")).out)
    assert [one["state"] for one in several] == ["completed", "completed"]


async def test_no_migration_starts_if_an_argument_is_no_vm(
    run: Run, cluster: MemoryCluster
) -> None:
    ran = await run("vm", "migrate", "web2", "wbe1", "web1", "--no-wait")
    assert (ran.code, ran.out) == (1, "")
    assert ran.err.endswith("there is no VM wbe1\nhint: did you mean web1? (blixard vm list)\n")
    ran = await run("vm", "migrate", "web1", "demo1")
    assert ran.code == 1 and "demo1 is a node: write --to demo1" in ran.err
    assert not cluster.operations.found


async def test_a_move_that_fails_says_where_the_vm_is(run: Run, cluster: MemoryCluster) -> None:
    cluster.operations.end = (OperationState.FAILED, "no room on demo2")
    assert await run(*MOVE) == (
        1,
        "",
        "blixard: error: web1 stays on demo1, its move to demo2 failed: no room on demo2\n",
    )


@pytest.mark.parametrize(
    ("refusal", "hint"),
    [
        (
            "VM web1 is on its way from a to b: wait for operation 0000000c, or cancel it",
            "blixard operation follow 0000000c",
        ),
        (
            "VM web1 can move offline alone, not while it runs: it has 2 snapshots",
            "blixard vm migrate web1 --offline shuts it down, moves it and starts it",
        ),
        ("the guests leave 5 MiB; force overrides that", "--force moves it all the same"),
    ],
)
async def test_refusals_say_what_next(
    run: Run, cluster: MemoryCluster, refusal: str, hint: str
) -> None:
    cluster.scripted = [BlixardError(Code.FAILED_PRECONDITION, refusal, field="name")]
    ran = await run(*MOVE)
    assert ran.err.splitlines()[1] == f"hint: {hint}"


async def test_ctrl_c_ends_the_watching_alone(spawn: Spawn, cluster: MemoryCluster) -> None:
    cluster.operations.held = cluster._until_cancelled
    process = await spawn(*MOVE)
    await cluster.held.wait()
    process.send_signal(signal.SIGINT)
    out, err = await process.communicate()
    assert (process.returncode, out) == (130, b"")
    assert err.decode() == (
        "web1 is still on its way to demo2: blixard operation follow 0000000a shows how far it is, "
        "blixard operation cancel 0000000a keeps it on demo1\n"
    )
    assert "CancelOperation" not in cluster.names()


async def test_a_terminal_shows_a_bar(spawn: Spawn, cluster: MemoryCluster) -> None:
    cluster.operations.held = cluster._until_cancelled
    outer, inner = pty.openpty()
    process = await spawn(*MOVE, stdin=inner, stderr=inner)
    os.close(inner)
    seen = b""
    while b"10 s left" not in seen:
        seen += await asyncio.to_thread(os.read, outer, 4096)
    assert "web1 → demo2  ██████░" in seen.decode()
    process.send_signal(signal.SIGINT)
    while b"blixard operation cancel" not in seen:
        seen += await asyncio.to_thread(os.read, outer, 4096)
    assert await process.wait() == 130
    os.close(outer)


async def test_patience_ends(run: Run, cluster: MemoryCluster) -> None:
    cluster.operations.held = cluster._until_cancelled
    ran = await run(*MOVE, "--timeout", "1s")
    assert ran.code == 1
    assert "after 1 s web1 is still on its way to demo2: blixard operation follow" in ran.err


async def test_list_and_show_to_the_letter(run: Run) -> None:
    await run(*MOVE)
    await run("vm", "migrate", "web2", "--no-wait")
    ran = await run("operation", "list")
    assert ran.out == (
        " ID        VM    FROM   TO     STATE      COPIED  LEFT  BEGUN                    MESSAGE\n"
        " 0000000b  web2  demo1  demo2  preparing  -       -     2027-01-15 08:00:00 UTC  -\n"
        " 0000000a  web1  demo1  demo2  completed  -       -     2027-01-15 08:00:00 UTC  -\n"
    )
    assert (await run("operation", "list", "--running", "-q")).out == "0000000b\n"
    assert (await run("operation", "list", "--vm", "web1", "-q")).out == "0000000a\n"
    ran = await run("operation", "show", "web1")
    assert ran.out == (
        " id                 0000000a\n"
        " vm                 web1\n"
        " from               demo1\n"
        " to                 demo2\n"
        " how                while it runs\n"
        " state              completed\n"
        " copied             1.2 GiB of 1.2 GiB\n"
        " guest stood still  120 ms\n"
        " asked for by       unix root\n"
        " begun              2027-01-15 08:00:00 UTC\n"
        " ended              2027-01-15 08:00:14 UTC\n"
    )


async def test_follow_tells_each_step(run: Run) -> None:
    await run(*MOVE, "--no-wait")
    ran = await run("operation", "follow", "web1")
    assert ran.out.splitlines() == [
        "web1 from demo1 to demo2: preparing",
        "web1 from demo1 to demo2: transferring (copies disks)",
        "web1 from demo1 to demo2: switching",
        "web1 from demo1 to demo2: completing",
        MOVED.rstrip(),
    ]


async def test_cancel_waits_until_all_is_as_before(run: Run, cluster: MemoryCluster) -> None:
    await run(*MOVE, "--no-wait")
    assert await run("operation", "cancel", "0000000a") == (0, "web1 stays on demo1\n", "")
    ran = await run("operation", "cancel", "0000000a")
    assert (ran.code, ran.out) == (1, "")
    ran = await run("operation", "cancel", "0000000f")
    assert ran.err == (
        "blixard: error: id: there is no operation 0000000f\nhint: blixard operation list\n"
    )


async def test_resolve_asks_what_nobody_else_can_know(run: Run, cluster: MemoryCluster) -> None:
    await run(*MOVE, "--no-wait")
    cluster.calls.clear()
    assert (await run("operation", "resolve", "0000000a", "--yes")).code == 2
    ran = await run("operation", "resolve", "0000000a", "--host-is-off")
    assert ran.code == 2
    assert "two copies of the VM run" in ran.err
    assert not cluster.calls
    ran = await run("operation", "resolve", "0000000a", "--host-is-off", "--yes")
    assert (ran.code, ran.out) == (0, "web1 runs on demo2\n")
    assert cluster.calls[0].request.host_is_off


async def test_the_picture_has_phase_bytes_rate_and_time(run: Run, cluster: MemoryCluster) -> None:
    await run(*MOVE, "--no-wait")
    steps = cluster.operations.follow
    request = type("Request", (), {"id": "0000000a"})()
    seen = [picture([reply.operation]) async for reply in steps(request)]
    assert seen[1] == (
        "web1 → demo2  ██████░░░░░░░░░░░░░░░░░░  25 %  "
        "copies disks, 300.0 MiB of 1.2 GiB, 90.0 MiB/s, 10 s left"
    )


async def test_a_stream_that_breaks_is_taken_up_again(run: Run, cluster: MemoryCluster) -> None:
    broke = asyncio.Event()

    async def once() -> None:
        if not broke.is_set():
            broke.set()
            raise BlixardError(Code.UNAVAILABLE, "demo1 stops")

    cluster.operations.held = once
    assert (await run(*MOVE)).out == MOVED
    assert cluster.names() == ["MigrateVm", "FollowOperation", "FollowOperation"]


async def test_cancel_says_which_node_it_waits_for(run: Run, cluster: MemoryCluster) -> None:
    await run(*MOVE, "--no-wait")
    found = cluster.operations.found
    found["0000000a"] = replace(found["0000000a"], waits_for="demo1", message="waits for demo1")
    ran = await run("operation", "cancel", "0000000a")
    assert "to be cancelled (waits for demo1)" in ran.err
