"""The audit log of a real daemon: over every wire, and under kill -9."""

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
"""Between two of them, at least: so that snapshots are taken, however slow the host is."""


@contextmanager
def clients(daemon: DaemonProcess, **more: Any) -> Iterator[list[Client]]:
    """One client for each wire."""
    with Client(daemon.endpoint) as local:
        token = local.create_token("ci", Role.OPERATOR)
    tls = {"token": token, "ca_file": daemon.ca_file}
    made = [
        Client(daemon.endpoint, **more),
        Client(daemon.grpc_endpoint, **more),
        Client(daemon.https_endpoint, **tls, **more),
        Client(daemon.grpc_tls_endpoint, **tls, **more),
    ]
    try:
        yield made
    finally:
        for client in made:
            client.close()


def upload(daemon: DaemonProcess, client: Client) -> None:
    disk = daemon.root / "base.raw"
    disk.write_bytes(b"boot" * 1024)
    client.upload_image(disk, "base", "1")


def cli(daemon: DaemonProcess, *arguments: str, **environment: str) -> tuple[int, str]:
    done = run_command(*arguments, **{"BLIXARD_ENDPOINT": daemon.endpoint, **environment})
    return done.returncode, done.stdout + done.stderr


def test_the_callers_name_arrives_over_every_wire(daemon: DaemonProcess) -> None:
    with clients(daemon, caller="AWX job 42") as made:
        upload(daemon, made[0])
        for number, client in enumerate(made):
            client.create_vm(VmSpec(name=f"web{number}", image="base"))
            (event,) = made[0].audit_events(vm=f"web{number}")
            assert (event.caller, event.method) == ("AWX job 42", "VmService/CreateVm")
            assert event.principal.startswith("token:ci" if number > 1 else "unix:")
            assert event.address == ("127.0.0.1" if number > 1 else "")
        with pytest.raises(BlixardError, match=r"audit\.read"):
            list(made[2].audit_events())


def test_what_nobody_in_particular_tried_is_recorded(daemon: DaemonProcess) -> None:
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


def test_the_command_lists_and_verifies(daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as client:
        upload(daemon, client)
    code, said = cli(
        daemon, "vm", "create", "web1", "--image", "base", "--no-wait", BLIXARD_CALLER="by hand"
    )
    assert code == 0, said
    code, said = cli(daemon, "audit", "list", "--vm", "web1", "--since", "1h")
    assert code == 0
    assert "by hand" in said and "VmService/CreateVm" in said and "vm/web1" in said
    assert "image/base:1" not in said
    code, said = cli(daemon, "audit", "verify")
    assert (code, "none" in said) == (0, True)
    assert cli(daemon, "vm", "list", BLIXARD_CALLER="a\nb")[0] == 2
    copy = daemon.root / "copy"
    shutil.copytree(daemon.data_dir / "audit", copy)
    (path,) = files.chain_paths(copy, CHANGES)
    # A file that is missing there may be in an archive.
    archive = daemon.root / "archive"
    archive.mkdir()
    path.rename(archive / path.name)
    assert cli(daemon, "audit", "verify", "--dir", str(copy))[0] == 1
    code, said = cli(daemon, "audit", "verify", "--dir", str(copy), "--archive", str(archive))
    assert code == 0, said
    code, said = cli(daemon, "audit", "verify", "--archive", str(archive))
    assert (code, "--dir" in said) == (2, True), said
    (archive / path.name).rename(path)
    path.write_bytes(path.read_bytes().replace(b"by hand", b"by none"))
    code, said = cli(daemon, "audit", "verify", "--dir", str(copy))
    assert code == 1
    assert "was edited" in said and path.name in said
    assert cli(daemon, "audit", "verify", "--dir", str(daemon.root / "nowhere"))[0] == 1


def test_a_chain_that_was_cut_is_not_continued(daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as client:
        upload(daemon, client)
    daemon.stop()
    (path,) = files.chain_paths(daemon.data_dir / "audit", CHANGES)
    path.write_bytes(b"".join(path.read_bytes().splitlines(keepends=True)[:-1]))
    with pytest.raises(DaemonFailed, match="the audit chain changes is broken: it ends with"):
        daemon.start()
    daemon.wait()


def in_the_log(daemon: DaemonProcess) -> dict[int, str]:
    """The request ids of the changes that the consensus log holds, by entry."""
    found: dict[int, str] = {}

    def note(index: int, before: object, command: Any, after: object, outcome: Any) -> None:
        if command.request_id and outcome.code is None:
            found[index] = command.request_id

    replay_log(daemon.data_dir / "raft", StateMachine(on_applied=note))
    return found


async def write_until_cut(endpoint: str, number: int, acknowledged: set[str]) -> None:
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


async def recorded(daemon: DaemonProcess) -> list[AuditEvent]:
    async with AsyncClient(daemon.endpoint) as client:
        assert (await client.verify_audit()).whole
        return [event async for event in client.audit_events()]


@pytest.mark.slow
async def test_kill_9_leaves_the_chain_whole_and_complete(
    daemons: Daemons, pytestconfig: pytest.Config
) -> None:
    """Each acknowledged change is in the chain once, in the order of the log."""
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
                tasks.create_task(write_until_cut(daemon.endpoint, number, acknowledged))
            enough = len(acknowledged) + WRITES
            async with asyncio.timeout(TIMEOUT_SECONDS):
                while len(acknowledged) < enough:
                    await asyncio.sleep(0.01)
            await asyncio.sleep(rng.uniform(0, 0.3))  # the random instant is the test
            await asyncio.to_thread(daemon.kill)
        entries = await asyncio.to_thread(in_the_log, daemon)
        await asyncio.to_thread(daemon.start)
        now = await recorded(daemon)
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
    assert len(list(daemon.data_dir.glob("raft/states/*"))) == 2, "no snapshot was crossed"


@pytest.mark.slow
async def test_the_log_of_a_cluster_names_the_node_that_died() -> None:
    """At once, and not when the others have noted that it is silent."""
    with scratch_directory() as root:
        async with Cluster(root) as cluster, AsyncClient(cluster.endpoint("n1")) as client:
            before = [event async for event in client.audit_events()]
            assert not [event for event in before if event.method == "unread"]
            await cluster.kill("n3")
            async with asyncio.timeout(TIMEOUT_SECONDS):
                after = [event async for event in client.audit_events()]
            assert [event.resource for event in after if event.method == "unread"] == ["node/n3"]
