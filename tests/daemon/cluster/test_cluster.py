"""Real daemons become one cluster, by the command that people use."""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from cryptography import x509

from blixard.client.aio import AsyncClient
from blixard.model.cluster import MemberState, Role
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRole
from blixard.security.node_identity import names_of
from tests.conftest import Daemons
from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonProcess

pytestmark = pytest.mark.slow

SECONDS = 120.0


def free_address() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def host(daemons: Daemons, name: str) -> DaemonProcess:
    """A new host: its daemon is a cluster of its own."""
    made = daemons(name=name, settings={"cluster.bind_address": free_address()})
    made.start()
    return made


def blixard(daemon: DaemonProcess, *arguments: str, given: str = "") -> Any:
    """What the command writes as JSON, run on that host."""
    done = run_command(*arguments, "-o", "json", given=given, BLIXARD_ENDPOINT=daemon.endpoint)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


async def until(holds: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(SECONDS):
        while True:
            try:
                if await holds():
                    return
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    raise
            await asyncio.sleep(0.1)  # no daemon announces this


async def join(first: DaemonProcess, joining: DaemonProcess, role: MemberRole) -> None:
    made = await asyncio.to_thread(
        blixard, first, "cluster", "token", "create", "--role", role.value
    )
    seen = await asyncio.to_thread(
        blixard,
        *(joining, "cluster", "join", first.ready["https"], "--token-file", "-"),
        given=made["token"],
    )
    assert joining.name in {member["name"] for member in seen["members"]}


async def test_three_hosts_become_a_cluster_that_bears_a_loss(daemons: Daemons) -> None:
    hosts = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2", "n3")]
    first = hosts[0]
    for joining in hosts[1:]:
        await join(first, joining, MemberRole.VOTER)

    async with AsyncClient(first.endpoint) as one, AsyncClient(hosts[2].endpoint) as three:

        async def all_vote() -> bool:
            members = (await one.members()).members
            return len(members) == 3 and all(
                member.votes and member.state is MemberState.READY for member in members
            )

        await until(all_vote)
        await one.create_token("kept", Role.VIEWER)
        assert [token.name for token in await three.tokens()] == ["kept"]

        await asyncio.to_thread(first.kill)

        async def written() -> bool:
            await three.create_token("later", Role.VIEWER)
            return True

        await until(written)
        await asyncio.to_thread(first.start)

        async def caught_up() -> bool:
            return {"kept", "later"} <= {token.name for token in await one.tokens()}

        await until(caught_up)

        for daemon in hosts:
            await asyncio.to_thread(daemon.kill)
        await asyncio.to_thread(hosts[1].start)
        async with AsyncClient(hosts[1].endpoint) as two:
            assert {member.name for member in (await two.members()).members} == {"n1", "n2", "n3"}
        await asyncio.to_thread(first.start)
        await until(caught_up)


async def test_a_host_that_was_removed_is_alone_or_comes_back(daemons: Daemons) -> None:
    first, second = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2")]
    async with AsyncClient(first.endpoint) as one, AsyncClient(second.endpoint) as two:
        cluster = (await one.status()).cluster_id
        await join(first, second, MemberRole.LEARNER)
        with pytest.raises(BlixardError, match="remove it first, on another one"):
            await two.leave_cluster()
        await one.remove_member("n2")
        await join(first, second, MemberRole.LEARNER)  # the same cluster again
        assert (await two.status()).cluster_id == cluster

        await one.remove_member("n2")
        await two.leave_cluster(removed=True)

        async def alone() -> bool:
            status = await two.status()
            return status.cluster_id != cluster and [node.name for node in status.nodes] == ["n2"]

        await until(alone)


async def test_a_learner_has_its_certificate_renewed_and_a_new_voter_gets_the_cas_key(
    daemons: Daemons,
) -> None:
    first, second = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2")]
    await join(first, second, MemberRole.LEARNER)
    keys = second.data_dir / "pki"
    assert not (keys / "ca.key").exists()
    assert await asyncio.to_thread(second.stop) == 0
    second.settings["tls.extra_names"] = "n2.example.org"
    await asyncio.to_thread(second.start)
    await asyncio.to_thread(second.wait_event, "renewed the node's certificate")
    where, _, port = second.ready["https"].rpartition(":")
    shown = await asyncio.to_thread(ssl.get_server_certificate, (where, int(port)))
    assert x509.DNSName("n2.example.org") in names_of(
        x509.load_pem_x509_certificate(shown.encode())
    )

    await asyncio.to_thread(blixard, first, "cluster", "promote", "n2")

    async def has_the_key() -> bool:
        return (keys / "ca.key").exists()

    await until(has_the_key)
    assert (keys / "ca.key").read_bytes() == (first.data_dir / "pki" / "ca.key").read_bytes()
