"""The audit log of a real daemon, over every transport and after kill -9."""

from __future__ import annotations

import asyncio
import os
import random
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.blocking import Client
from blixard.model.audit import CHANGES, AuditEvent
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.vm import VmSpec
from blixard.security.audit import files
from blixard.state.machine import StateMachine
from tests.conftest import Daemons
from tests.support.clusters.daemons import TIMEOUT_SECONDS, Cluster
from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory
from tests.support.raft.log_replay import replay_log

KILLS = 6
WRITES = 20
"""Minimum number of writes between two kills, so that even a slow host takes snapshots."""


@contextmanager
def clients(daemon: DaemonProcess, **options: Any) -> Iterator[list[Client]]:
    """Yield a client for each transport."""
    with Client(daemon.endpoint) as local:
        token = local.create_token("ci", Role.OPERATOR)
    tls = {"token": token, "ca_file": daemon.ca_file}
    created = [
        Client(daemon.endpoint, **options),
        Client(daemon.grpc_endpoint, **options),
        Client(daemon.https_endpoint, **tls, **options),
        Client(daemon.grpc_tls_endpoint, **tls, **options),
    ]
    try:
        yield created
    finally:
        for client in created:
            client.close()


def upload(daemon: DaemonProcess, client: Client) -> None:
    disk = daemon.root / "base.raw"
    disk.write_bytes(b"boot" * 1024)
    client.upload_image(disk, "base", "1")


def cli(daemon: DaemonProcess, *arguments: str, **environment: str) -> tuple[int, str]:
    result = run_command(*arguments, **{"BLIXARD_ENDPOINT": daemon.endpoint, **environment})
    return result.returncode, result.stdout + result.stderr


def test_caller_name_is_recorded_over_every_transport(daemon: DaemonProcess) -> None:
    with clients(daemon, caller="AWX job 42") as created:
        upload(daemon, created[0])
        for number, client in enumerate(created):
            client.create_vm(VmSpec(name=f"web{number}", image="base"))
            (event,) = created[0].audit_events(vm=f"web{number}")
            assert (event.caller, event.method) == ("AWX job 42", "VmService/CreateVm")
            assert event.principal.startswith("token:ci" if number > 1 else "unix:")
            assert event.address == ("127.0.0.1" if number > 1 else "")
        with pytest.raises(BlixardError, match=r"audit\.read"):
            list(created[2].audit_events())


def test_unauthenticated_requests_are_recorded(daemon: DaemonProcess) -> None:
    wrong = {"token": f"blx_000000000000_{'A' * 43}", "ca_file": daemon.ca_file}
    for endpoint in (daemon.https_endpoint, daemon.grpc_tls_endpoint):
        with Client(endpoint, **wrong) as client, pytest.raises(BlixardError):  # type: ignore[arg-type]
            client.delete_vm("web1")
    with Client(daemon.endpoint) as client:
        denied = [event for event in client.audit_events() if event.chain == "denied"]
    assert {event.principal for event in denied} == {
        "unauthenticated (http)",
        "unauthenticated (grpc)",
    }
    assert {(event.method, event.code) for event in denied} == {
        ("VmService/DeleteVm", "unauthenticated")
    }


def test_cli_lists_and_verifies_the_audit_log(daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as client:
        upload(daemon, client)
    code, output = cli(
        daemon, "vm", "create", "web1", "--image", "base", "--no-wait", BLIXARD_CALLER="by hand"
    )
    assert code == 0, output
    code, output = cli(daemon, "audit", "list", "--vm", "web1", "--since", "1h")
    assert code == 0
    assert "by hand" in output and "VmService/CreateVm" in output and "vm/web1" in output
    assert "image/base:1" not in output
    code, output = cli(daemon, "audit", "verify")
    assert (code, "none" in output) == (0, True)
    assert cli(daemon, "vm", "list", BLIXARD_CALLER="a\nb")[0] == 2
    copy = daemon.root / "copy"
    shutil.copytree(daemon.data_dir / "audit", copy)
    (path,) = files.chain_paths(copy, CHANGES)
    # A file that is missing from the directory may be in an archive.
    archive = daemon.root / "archive"
    archive.mkdir()
    path.rename(archive / path.name)
    assert cli(daemon, "audit", "verify", "--dir", str(copy))[0] == 1
    code, output = cli(daemon, "audit", "verify", "--dir", str(copy), "--archive", str(archive))
    assert code == 0, output
    code, output = cli(daemon, "audit", "verify", "--archive", str(archive))
    assert (code, "--dir" in output) == (2, True), output
    (archive / path.name).rename(path)
    path.write_bytes(path.read_bytes().replace(b"by hand", b"by none"))
    code, output = cli(daemon, "audit", "verify", "--dir", str(copy))
    assert code == 1
    assert "was edited" in output and path.name in output
    assert cli(daemon, "audit", "verify", "--dir", str(daemon.root / "nowhere"))[0] == 1


@pytest.mark.long
def test_daemon_refuses_to_start_with_a_truncated_audit_chain(daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as client:
        upload(daemon, client)
    daemon.stop()
    (path,) = files.chain_paths(daemon.data_dir / "audit", CHANGES)
    path.write_bytes(b"".join(path.read_bytes().splitlines(keepends=True)[:-1]))
    with pytest.raises(
        DaemonFailed, match=r"the audit chain changes is broken: .*the chain ends at record"
    ):
        daemon.start()
    daemon.wait()


def logged_request_ids(daemon: DaemonProcess) -> dict[int, str]:
    """Return the request IDs of the changes in the Raft log, by log index."""
    found: dict[int, str] = {}

    def record(index: int, before: object, command: Any, after: object, outcome: Any) -> None:
        if command.request_id and outcome.code is None:
            found[index] = command.request_id

    replay_log(daemon.data_dir / "raft", StateMachine(on_applied=record))
    return found


async def write_until_disconnected(endpoint: str, number: int, acknowledged: set[str]) -> None:
    from blixard.client.caller import draw_request_id
    from blixard.client.retry import RetryPolicy
    from blixard.model import requests as r
    from blixard.schema.methods import BY_KEY

    method = BY_KEY["TokenService/CreateToken"]
    async with AsyncClient(endpoint, retry=RetryPolicy(attempts=1)) as client:
        while True:
            request_id = draw_request_id()
            new = os.urandom(6).hex()
            request = r.CreateTokenRequest(
                id=new, name=f"w{number} {new}", role=Role.VIEWER, secret_sha256="ab" * 32
            )
            try:
                await client.call(method, request, request_id=request_id)
            except BlixardError:
                return
            acknowledged.add(request_id)


async def verified_events(daemon: DaemonProcess) -> list[AuditEvent]:
    async with AsyncClient(daemon.endpoint) as client:
        assert (await client.verify_audit()).whole
        return [event async for event in client.audit_events()]


@pytest.mark.slow
async def test_audit_chain_is_valid_and_complete_after_kill_9(
    daemons: Daemons, pytestconfig: pytest.Config
) -> None:
    """Each acknowledged change appears in the chain exactly once, in Raft log order."""
    given = pytestconfig.getoption("--seed")
    rng = random.Random(seed := random.SystemRandom().randrange(2**32) if given is None else given)
    print(f"repeat with --seed={seed}")
    daemon = daemons(settings={"consensus.snapshot_every_entries": "40"})
    acknowledged: set[str] = set()
    before: list[AuditEvent] = []
    await asyncio.to_thread(daemon.start)
    for _ in range(KILLS):
        async with asyncio.TaskGroup() as tasks:
            for number in range(4):
                tasks.create_task(write_until_disconnected(daemon.endpoint, number, acknowledged))
            enough = len(acknowledged) + WRITES
            async with asyncio.timeout(TIMEOUT_SECONDS):
                while len(acknowledged) < enough:
                    await asyncio.sleep(0.01)
            await asyncio.sleep(rng.uniform(0, 0.3))  # kill at a random time
            await asyncio.to_thread(daemon.kill)
        entries = await asyncio.to_thread(logged_request_ids, daemon)
        await asyncio.to_thread(daemon.start)
        now = await verified_events(daemon)
        assert now[: len(before)] == before
        ids = [event.request_id for event in now if event.request_id]
        assert len(ids) == len(set(ids))
        assert acknowledged <= set(ids)
        by_index = {event.index: event.request_id for event in now}
        assert {index: by_index.get(index) for index in entries} == entries
        assert [event.index for event in now] == sorted(by_index)
        assert not any(event.method == "lost" for event in now)
        before = now
    await asyncio.to_thread(daemon.kill)
    assert len(acknowledged) > KILLS
    # The kill can fall between a new snapshot and the deletion of the oldest snapshot.
    assert len(list(daemon.data_dir.glob("raft/states/*"))) >= 2, "no snapshot was taken"


@pytest.mark.long
@pytest.mark.slow
async def test_audit_log_reports_a_dead_node_as_unread() -> None:
    """The node is reported immediately, before the cluster marks the node as unreachable."""
    with scratch_directory() as root:
        async with Cluster(root) as cluster, AsyncClient(cluster.endpoint("n1")) as client:
            before = [event async for event in client.audit_events()]
            assert not [event for event in before if event.method == "unread"]
            await cluster.kill("n3")
            async with asyncio.timeout(TIMEOUT_SECONDS):
                after = [event async for event in client.audit_events()]
            assert [event.resource for event in after if event.method == "unread"] == ["node/n3"]
