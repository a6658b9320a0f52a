"""``blixard vm migrate`` and ``blixard operation``, from their arguments to what they print."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from blixard.cli.views.operations import format_progress
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import Operation, OperationState, Progress
from blixard.services.base.call import Call
from tests.cli.conftest import Run, Spawn
from tests.support import replies
from tests.support.api_node import STALL, ApiNode

MOVE = ("vm", "migrate", "web1")
MOVED = "web1 moved from demo1 to demo2 in 14.3 s; its guest stood still for 0.12 s\n"
MIGRATIONS = {
    "web1": replies.migration("web1", "0000000a"),
    "web2": replies.migration("web2", "0000000b"),
    "web3": replies.migration("web3", "0000000c"),
}
WEB1 = MIGRATIONS["web1"]
UPDATES = replies.migration_updates(WEB1)


@pytest.fixture(autouse=True)
def migrations_succeed(cluster: ApiNode) -> None:
    async def migrate(call: Call) -> r.MigrateVmReply:
        return r.MigrateVmReply(operation=MIGRATIONS[call.request.vm_name])

    async def follow(call: Call) -> AsyncIterator[r.OperationReply]:
        by_id = {operation.id: operation for operation in MIGRATIONS.values()}
        for update in replies.migration_updates(by_id[call.request.id]):
            yield update

    cluster.override("MigrateVm", migrate)
    cluster.override("FollowOperation", follow)


@pytest.fixture
async def vms(cluster: ApiNode) -> None:
    for name in MIGRATIONS:
        await cluster.add_vm(name, running=False)


async def test_a_move_is_watched_to_its_end(run: Run, cluster: ApiNode) -> None:
    ran = await run(*MOVE, "--to", "demo2", "--live", "--force", "--limit", "1GiB")
    assert ran == (0, MOVED, "")
    assert cluster.names() == ["MigrateVm", "FollowOperation"]
    asked = cluster.calls[0].request
    assert (asked.vm_name, asked.target_node_id, asked.mib_per_second) == ("web1", "demo2", 1024)
    assert (asked.live_migration, asked.force, asked.offline, asked.dry_run) == (
        *(True, True),
        *(False, False),
    )


async def test_a_dry_run_says_how_much_and_how_long(run: Run, cluster: ApiNode) -> None:
    progress = Progress(bytes_total=1200 << 20, bytes_per_second=90 << 20)
    estimate = replace(
        WEB1, id="", progress=progress, seconds_left=14, notes=("open connections end",)
    )
    cluster.answer("MigrateVm", r.MigrateVmReply(operation=estimate))
    ran = await run(*MOVE, "--dry-run")
    assert ran.out == (
        "web1 would move from demo1 to demo2, while it runs: 1.2 GiB, about 14 s\n"
        "  open connections end\n"
    )
    assert cluster.request("MigrateVm").dry_run
    ran = await run(*MOVE, "--dry-run", "-o", "json")
    assert json.loads(ran.out)["seconds_left"] == 14


@pytest.mark.usefixtures("vms")
async def test_several_go_side_by_side(run: Run, cluster: ApiNode) -> None:
    ran = await run("vm", "migrate", "web2", "web1", "--no-wait")
    assert (ran.code, len(ran.out.splitlines())) == (0, 2)
    assert ran.out.startswith("web2 is on its way from demo1 to demo2: blixard operation follow 00")
    several = json.loads((await run("vm", "migrate", "web3", "web1", "-o", "json")).out)
    assert [one["state"] for one in several] == ["completed", "completed"]


@pytest.mark.usefixtures("vms")
async def test_no_migration_starts_if_an_argument_is_no_vm(run: Run, cluster: ApiNode) -> None:
    ran = await run("vm", "migrate", "web2", "wbe1", "web1", "--no-wait")
    assert (ran.code, ran.out) == (1, "")
    assert ran.err.endswith("there is no VM wbe1\nhint: did you mean web1? (blixard vm list)\n")
    ran = await run("vm", "migrate", "web1", "n1")
    assert ran.code == 1 and "n1 is a node: write --to n1" in ran.err
    assert "MigrateVm" not in cluster.names()


async def test_a_move_that_fails_says_where_the_vm_is(run: Run, cluster: ApiNode) -> None:
    failed = replies.ended(WEB1, OperationState.FAILED, "no room on demo2")
    cluster.answer("FollowOperation", *UPDATES[:-1], r.OperationReply(operation=failed))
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
async def test_refusals_say_what_next(run: Run, cluster: ApiNode, refusal: str, hint: str) -> None:
    cluster.scripted = [BlixardError(Code.FAILED_PRECONDITION, refusal, field="name")]
    ran = await run(*MOVE)
    assert ran.err.splitlines()[1] == f"hint: {hint}"


async def test_ctrl_c_ends_the_watching_alone(spawn: Spawn, cluster: ApiNode) -> None:
    cluster.answer("FollowOperation", *UPDATES[:2], STALL)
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


async def test_a_terminal_shows_a_bar(spawn: Spawn, cluster: ApiNode) -> None:
    cluster.answer("FollowOperation", *UPDATES[:2], STALL)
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


async def test_patience_ends(run: Run, cluster: ApiNode) -> None:
    cluster.answer("FollowOperation", *UPDATES[:2], STALL)
    ran = await run(*MOVE, "--timeout", "1s")
    assert ran.code == 1
    assert "after 1 s web1 is still on its way to demo2: blixard operation follow" in ran.err


async def test_list_and_show_to_the_letter(run: Run, cluster: ApiNode) -> None:
    running, completed = MIGRATIONS["web2"], replies.ended(WEB1)
    cluster.answer("ListOperations", r.ListOperationsReply(operations=(running, completed)))
    cluster.answer("GetOperation", r.OperationReply(operation=completed))
    ran = await run("operation", "list")
    assert ran.out == (
        " ID        VM    FROM   TO     STATE      COPIED  LEFT  BEGUN                    MESSAGE\n"
        " 0000000b  web2  demo1  demo2  preparing  -       -     2027-01-15 08:00:00 UTC  -\n"
        " 0000000a  web1  demo1  demo2  completed  -       -     2027-01-15 08:00:00 UTC  -\n"
    )
    cluster.answer("ListOperations", r.ListOperationsReply(operations=(running,)))
    assert (await run("operation", "list", "--running", "-q")).out == "0000000b\n"
    assert cluster.request("ListOperations").running
    cluster.answer("ListOperations", r.ListOperationsReply(operations=(completed,)))
    assert (await run("operation", "list", "--vm", "web1", "-q")).out == "0000000a\n"
    assert cluster.request("ListOperations").vm_name == "web1"
    ran = await run("operation", "show", "web1")
    assert cluster.request("GetOperation").id == "0000000a"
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


async def test_follow_tells_each_step(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ListOperations", r.ListOperationsReply(operations=(WEB1,)))
    cluster.answer("GetOperation", UPDATES[0])
    ran = await run("operation", "follow", "web1")
    assert ran.out.splitlines() == [
        "web1 from demo1 to demo2: preparing",
        "web1 from demo1 to demo2: transferring (copies disks)",
        "web1 from demo1 to demo2: switching",
        "web1 from demo1 to demo2: completing",
        MOVED.rstrip(),
    ]


def script_cancel(cluster: ApiNode, operation: Operation) -> None:
    cancelling = replace(operation, cancelling=True)
    cancelled = replies.ended(cancelling, OperationState.CANCELLED, "cancelled by order")
    cluster.answer("CancelOperation", r.OperationReply(operation=cancelling))
    cluster.answer("GetOperation", r.OperationReply(operation=cancelled))


async def test_cancel_waits_until_all_is_as_before(run: Run, cluster: ApiNode) -> None:
    script_cancel(cluster, WEB1)
    assert await run("operation", "cancel", "0000000a") == (0, "web1 stays on demo1\n", "")
    cluster.scripted = [BlixardError(Code.FAILED_PRECONDITION, "it has ended", field="id")]
    ran = await run("operation", "cancel", "0000000a")
    assert (ran.code, ran.out) == (1, "")
    cluster.restore("CancelOperation")
    ran = await run("operation", "cancel", "0000000f")
    assert ran.err == (
        "blixard: error: id: there is no operation 0000000f\nhint: blixard operation list\n"
    )


async def test_resolve_asks_what_nobody_else_can_know(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ResolveOperation", UPDATES[-2])
    assert (await run("operation", "resolve", "0000000a", "--yes")).code == 2
    ran = await run("operation", "resolve", "0000000a", "--host-is-off")
    assert ran.code == 2
    assert "two copies of the VM run" in ran.err
    assert not cluster.calls
    ran = await run("operation", "resolve", "0000000a", "--host-is-off", "--yes")
    assert (ran.code, ran.out) == (0, "web1 runs on demo2\n")
    assert cluster.calls[0].request.host_is_off


def test_the_picture_has_phase_bytes_rate_and_time() -> None:
    assert format_progress([UPDATES[1].operation]) == (
        "web1 → demo2  ██████░░░░░░░░░░░░░░░░░░  25 %  "
        "copies disks, 300.0 MiB of 1.2 GiB, 90.0 MiB/s, 10 s left"
    )


async def test_a_stream_that_breaks_is_taken_up_again(run: Run, cluster: ApiNode) -> None:
    async def follow(call: Call) -> AsyncIterator[r.OperationReply]:
        for update in UPDATES[:2]:
            yield update
        cluster.answer("FollowOperation", *UPDATES[1:])
        raise BlixardError(Code.UNAVAILABLE, "demo1 stops")

    cluster.override("FollowOperation", follow)
    assert (await run(*MOVE)).out == MOVED
    assert cluster.names() == ["MigrateVm", "FollowOperation", "FollowOperation"]


async def test_cancel_says_which_node_it_waits_for(run: Run, cluster: ApiNode) -> None:
    script_cancel(cluster, replace(WEB1, waits_for="demo1", message="waits for demo1"))
    ran = await run("operation", "cancel", "0000000a")
    assert "to be cancelled (waits for demo1)" in ran.err
