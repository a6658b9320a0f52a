"""``blixard vm migrate`` and ``blixard operation``: requests and output."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from blixard.cli.views.operations import format_data_path, format_progress
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import (
    DataPath,
    DataPathChoice,
    MigrationWay,
    Operation,
    OperationKind,
    OperationState,
    Progress,
    ReplicaUse,
)
from blixard.services.base.call import Call
from tests.cli.conftest import Run, Spawn
from tests.support import replies
from tests.support.api_node import STALL, ApiNode

MIGRATE = ("vm", "migrate", "web1")
MIGRATED = "web1 migrated from demo1 to demo2 in 14.3 s; downtime 0.12 s\n"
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


async def test_migration_is_followed_to_completion(run: Run, cluster: ApiNode) -> None:
    result = await run(*MIGRATE, "--to", "demo2", "--live", "--force", "--limit", "1GiB")
    assert result == (0, MIGRATED, "")
    assert cluster.names() == ["MigrateVm", "FollowOperation"]
    requested = cluster.calls[0].request
    assert (requested.vm_name, requested.target_node_id, requested.mib_per_second) == (
        "web1",
        "demo2",
        1024,
    )
    assert (requested.live_migration, requested.force, requested.offline, requested.dry_run) == (
        *(True, True),
        *(False, False),
    )


async def test_dry_run_estimates_size_and_duration(run: Run, cluster: ApiNode) -> None:
    progress = Progress(bytes_total=1200 << 20, bytes_per_second=90 << 20)
    estimate = replace(
        WEB1, id="", progress=progress, seconds_left=14, notes=("open connections end",)
    )
    cluster.answer("MigrateVm", r.MigrateVmReply(operation=estimate))
    result = await run(*MIGRATE, "--dry-run")
    assert result.out == (
        "web1 would migrate from demo1 to demo2, live: 1.2 GiB, about 14 s\n"
        "  open connections end\n"
    )
    assert cluster.request("MigrateVm").dry_run
    result = await run(*MIGRATE, "--dry-run", "-o", "json")
    assert json.loads(result.out)["seconds_left"] == 14


async def test_dry_run_says_whether_the_replica_is_used(run: Run, cluster: ApiNode) -> None:
    for replica, line in (
        (
            ReplicaUse(used=True, changed_bytes=32 << 20),
            "used, with 32.0 MiB of changed blocks; the disks on demo1 become the replica",
        ),
        (
            ReplicaUse(reason="the guest is paused"),
            "not used, so the complete disks are copied (the guest is paused)",
        ),
    ):
        cluster.answer("MigrateVm", r.MigrateVmReply(operation=replace(WEB1, replica=replica)))
        assert (await run(*MIGRATE, "--dry-run")).out.endswith(f"  replica: {line}\n")


@pytest.mark.usefixtures("vms")
async def test_several_vms_migrate_concurrently(run: Run, cluster: ApiNode) -> None:
    result = await run("vm", "migrate", "web2", "web1", "--no-wait")
    assert (result.code, len(result.out.splitlines())) == (0, 2)
    assert result.out.startswith(
        "web2 is migrating from demo1 to demo2: blixard operation follow 00"
    )
    several = json.loads((await run("vm", "migrate", "web3", "web1", "-o", "json")).out)
    assert [item["state"] for item in several] == ["completed", "completed"]


@pytest.mark.usefixtures("vms")
async def test_no_migration_starts_if_a_name_is_unknown(run: Run, cluster: ApiNode) -> None:
    result = await run("vm", "migrate", "web2", "wbe1", "web1", "--no-wait")
    assert (result.code, result.out) == (1, "")
    assert result.err.endswith("there is no VM wbe1\nhint: did you mean web1? (blixard vm list)\n")
    result = await run("vm", "migrate", "web1", "n1")
    assert result.code == 1 and "n1 is a node: use --to n1" in result.err
    assert "MigrateVm" not in cluster.names()


async def test_failed_migration_reports_where_the_vm_is(run: Run, cluster: ApiNode) -> None:
    failed = replies.ended(WEB1, OperationState.FAILED, "not enough memory on demo2")
    cluster.answer("FollowOperation", *UPDATES[:-1], r.OperationReply(operation=failed))
    assert await run(*MIGRATE) == (
        1,
        "",
        "blixard: error: web1 stays on demo1: the migration to demo2 failed: not enough memory on "
        "demo2\n",
    )


@pytest.mark.parametrize(
    ("reason", "hint"),
    [
        (
            Reason.VM_MIGRATING,
            "blixard operation follow web1",
        ),
        (
            Reason.OFFLINE_ONLY,
            "blixard vm migrate web1 --offline shuts the VM down, migrates it and starts it again",
        ),
        (Reason.FORCE_REQUIRED, "--force overrides this check"),
    ],
)
async def test_refusal_has_a_hint(run: Run, cluster: ApiNode, reason: Reason, hint: str) -> None:
    cluster.scripted = [
        BlixardError(Code.FAILED_PRECONDITION, "refused", field="name", reason=reason)
    ]
    result = await run(*MIGRATE)
    assert result.err.splitlines()[1] == f"hint: {hint}"


async def test_ctrl_c_stops_following_but_not_the_migration(spawn: Spawn, cluster: ApiNode) -> None:
    cluster.answer("FollowOperation", *UPDATES[:2], STALL)
    process = await spawn(*MIGRATE)
    await cluster.held.wait()
    process.send_signal(signal.SIGINT)
    out, err = await process.communicate()
    assert (process.returncode, out) == (130, b"")
    assert err.decode() == (
        "web1 is still migrating to demo2: blixard operation follow 0000000a shows the progress, "
        "blixard operation cancel 0000000a keeps the VM on demo1\n"
    )
    assert "CancelOperation" not in cluster.names()


async def test_a_terminal_shows_a_bar(spawn: Spawn, cluster: ApiNode) -> None:
    cluster.answer("FollowOperation", *UPDATES[:2], STALL)
    outer, inner = pty.openpty()
    process = await spawn(*MIGRATE, stdin=inner, stderr=inner)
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


async def test_timeout_stops_following_the_migration(run: Run, cluster: ApiNode) -> None:
    cluster.answer("FollowOperation", *UPDATES[:2], STALL)
    result = await run(*MIGRATE, "--timeout", "1s")
    assert result.code == 1
    assert (
        "timed out after 1 s; web1 is still migrating to demo2: blixard operation follow"
        in result.err
    )


async def test_operation_list_and_show_output(run: Run, cluster: ApiNode) -> None:
    running, completed = MIGRATIONS["web2"], replies.ended(WEB1)
    cluster.answer("ListOperations", r.ListOperationsReply(operations=(running, completed)))
    cluster.answer("GetOperation", r.OperationReply(operation=completed))
    result = await run("operation", "list")
    assert result.out == (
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
    result = await run("operation", "show", "web1")
    assert cluster.request("GetOperation").id == "0000000a"
    assert result.out == (
        " id            0000000a\n"
        " vm            web1\n"
        " from          demo1\n"
        " to            demo2\n"
        " how           live\n"
        " state         completed\n"
        " copied        1.2 GiB of 1.2 GiB\n"
        " downtime      120 ms\n"
        " requested by  unix root\n"
        " begun         2027-01-15 08:00:00 UTC\n"
        " ended         2027-01-15 08:00:14 UTC\n"
    )


async def test_follow_prints_each_phase(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ListOperations", r.ListOperationsReply(operations=(WEB1,)))
    cluster.answer("GetOperation", UPDATES[0])
    result = await run("operation", "follow", "web1")
    assert result.out.splitlines() == [
        "web1 from demo1 to demo2: preparing",
        "web1 from demo1 to demo2: transferring (copies disks)",
        "web1 from demo1 to demo2: switching",
        "web1 from demo1 to demo2: completing",
        MIGRATED.rstrip(),
    ]


async def test_follow_prints_the_warnings_of_a_restore(run: Run, cluster: ApiNode) -> None:
    restore, note = replace(WEB1, kind=OperationKind.RESTORE_VM), "volume data is renamed"

    async def follow(call: Call) -> AsyncIterator[r.OperationReply]:
        done = replace(restore, state=OperationState.COMPLETED, notes=(note,))
        yield r.OperationReply(operation=done)

    cluster.answer("ListOperations", r.ListOperationsReply(operations=(restore,)))
    cluster.answer("GetOperation", r.OperationReply(operation=restore))
    cluster.override("FollowOperation", follow)
    result = await run("operation", "follow", "web1")
    assert (result.code, result.err) == (0, f"{note}\n")


def script_cancel(cluster: ApiNode, operation: Operation) -> None:
    cancelling = replace(operation, cancelling=True)
    cancelled = replies.ended(cancelling, OperationState.CANCELLED, "cancelled on request")
    cluster.answer("CancelOperation", r.OperationReply(operation=cancelling))
    cluster.answer("GetOperation", r.OperationReply(operation=cancelled))


async def test_cancel_waits_for_the_rollback(run: Run, cluster: ApiNode) -> None:
    script_cancel(cluster, WEB1)
    assert await run("operation", "cancel", "0000000a") == (0, "web1 stays on demo1\n", "")
    cluster.scripted = [BlixardError(Code.FAILED_PRECONDITION, "it has ended", field="id")]
    result = await run("operation", "cancel", "0000000a")
    assert (result.code, result.out) == (1, "")
    cluster.restore("CancelOperation")
    result = await run("operation", "cancel", "0000000f")
    assert result.err == (
        "blixard: error: id: there is no operation 0000000f\nhint: blixard operation list\n"
    )


async def test_resolve_requires_host_is_off_and_confirmation(run: Run, cluster: ApiNode) -> None:
    cluster.answer("ResolveOperation", UPDATES[-2])
    assert (await run("operation", "resolve", "0000000a", "--yes")).code == 2
    result = await run("operation", "resolve", "0000000a", "--host-is-off")
    assert result.code == 2
    assert "the VM will run twice (split brain)" in result.err
    assert not cluster.calls
    result = await run("operation", "resolve", "0000000a", "--host-is-off", "--yes")
    assert (result.code, result.out) == (0, "web1 runs on demo2\n")
    assert cluster.calls[0].request.host_is_off


def test_progress_line_has_phase_bytes_rate_and_time() -> None:
    assert format_progress([UPDATES[1].operation]) == (
        "web1 → demo2  ██████░░░░░░░░░░░░░░░░░░  25 %  "
        "copies disks, 300.0 MiB of 1.2 GiB, 90.0 MiB/s, 10 s left"
    )


def test_data_path_says_why_the_memory_is_compressed_or_not() -> None:
    def shown(**compression: str) -> str:
        choice = DataPathChoice(path=DataPath.NATIVE, **compression)
        operation = replace(UPDATES[1].operation, way=MigrationWay.LIVE, data_path=choice)
        return format_data_path(operation)

    assert shown() == "native TLS"
    assert shown(compression_reason="old QEMU") == "native TLS, memory not compressed (old QEMU)"
    assert shown(compression="zstd", compression_reason="slow link") == (
        "native TLS, memory compressed with zstd (slow link)"
    )


async def test_broken_stream_is_resumed(run: Run, cluster: ApiNode) -> None:
    async def follow(call: Call) -> AsyncIterator[r.OperationReply]:
        for update in UPDATES[:2]:
            yield update
        cluster.answer("FollowOperation", *UPDATES[1:])
        raise BlixardError(Code.UNAVAILABLE, "demo1 stops")

    cluster.override("FollowOperation", follow)
    assert (await run(*MIGRATE)).out == MIGRATED
    assert cluster.names() == ["MigrateVm", "FollowOperation", "FollowOperation"]


async def test_cancel_reports_the_node_that_it_waits_for(run: Run, cluster: ApiNode) -> None:
    script_cancel(cluster, replace(WEB1, waits_for="demo1", message="waits for demo1"))
    result = await run("operation", "cancel", "0000000a")
    assert "to be cancelled (waits for demo1)" in result.err
