"""Real daemons form a cluster through the CLI."""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
from typing import Any

import pytest
from cryptography import x509

from blixard.client import Client
from blixard.client.aio import AsyncClient
from blixard.model.cluster import MemberState, Role
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRole
from blixard.security.node_identity import names_of
from tests.conftest import Daemons
from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonProcess
from tests.support.waiting import is_unavailable, until, wait_until

pytestmark = pytest.mark.slow


def free_address() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def host(daemons: Daemons, name: str) -> DaemonProcess:
    """Start a daemon, which begins as a single-node cluster."""
    created = daemons(name=name, settings={"cluster.bind_address": free_address()})
    created.start()
    return created


def blixard(daemon: DaemonProcess, *arguments: str, given: str = "") -> Any:
    """Run a CLI command against the daemon and return the parsed JSON output."""
    result = run_command(*arguments, "-o", "json", given=given, BLIXARD_ENDPOINT=daemon.endpoint)
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)


def start_as_voter(first: DaemonProcess, joining: DaemonProcess) -> None:
    """Let a new daemon join at its first start, which saves the restart that `join` causes."""
    token_file, settings = joining.root / "token", joining.settings
    token_file.touch(mode=0o600)
    with Client(first.endpoint) as client:
        token_file.write_text(client.create_enrolment(role=MemberRole.VOTER)[0])
    joining.settings = settings | {
        "cluster.join": first.ready["https"],
        "cluster.join_token_file": str(token_file),
    }
    joining.start()
    joining.settings = settings


def voters(daemons: Daemons, count: int) -> list[DaemonProcess]:
    """Start a cluster of nodes named from n1 on, and wait until all of them vote."""
    hosts = [host(daemons, "n1")]
    for number in range(2, count + 1):
        hosts.append(daemons(name=f"n{number}", settings={"cluster.bind_address": free_address()}))
        start_as_voter(hosts[0], hosts[-1])
    with Client(hosts[0].endpoint) as client:
        wait_until(
            client.members,
            holds=lambda reply: [member.votes for member in reply.members] == [True] * count,
            ignore=is_unavailable,
        )
    return hosts


async def join(first: DaemonProcess, joining: DaemonProcess, role: MemberRole) -> None:
    created = await asyncio.to_thread(
        blixard, first, "cluster", "token", "create", "--role", role.value
    )
    seen = await asyncio.to_thread(
        blixard,
        *(joining, "cluster", "join", first.ready["https"], "--token-file", "-"),
        given=created["token"],
    )
    assert joining.name in {member["name"] for member in seen["members"]}


@pytest.mark.smoke
async def test_three_nodes_form_a_cluster_and_survive_leader_failover(daemons: Daemons) -> None:
    hosts = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2", "n3")]
    first = hosts[0]
    for joining in hosts[1:]:
        await join(first, joining, MemberRole.VOTER)

    async with AsyncClient(first.endpoint) as client1, AsyncClient(hosts[2].endpoint) as client3:

        async def all_vote() -> bool:
            members = (await client1.members()).members
            return len(members) == 3 and all(
                member.votes and member.state is MemberState.READY for member in members
            )

        await until(all_vote, ignore=is_unavailable)
        await client1.create_token("kept", Role.VIEWER)
        assert [token.name for token in await client3.tokens()] == ["kept"]

        await asyncio.to_thread(first.kill)

        async def can_write() -> bool:
            await client3.create_token("later", Role.VIEWER)
            return True

        await until(can_write, ignore=is_unavailable)
        await asyncio.to_thread(first.start)

        async def caught_up() -> bool:
            return {"kept", "later"} <= {token.name for token in await client1.tokens()}

        await until(caught_up, ignore=is_unavailable)

        for daemon in hosts:
            await asyncio.to_thread(daemon.kill)
        await asyncio.to_thread(hosts[1].start)
        async with AsyncClient(hosts[1].endpoint) as client2:
            assert {member.name for member in (await client2.members()).members} == {
                "n1",
                "n2",
                "n3",
            }
        await asyncio.to_thread(first.start)
        await until(caught_up, ignore=is_unavailable)


async def test_removed_node_can_rejoin_or_become_standalone(daemons: Daemons) -> None:
    first, second = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2")]
    async with AsyncClient(first.endpoint) as client1, AsyncClient(second.endpoint) as client2:
        cluster = (await client1.status()).cluster_id
        await join(first, second, MemberRole.LEARNER)
        with pytest.raises(BlixardError, match="first remove it by using another node"):
            await client2.leave_cluster()
        await client1.remove_member("n2")
        await join(first, second, MemberRole.LEARNER)  # rejoin the same cluster
        assert (await client2.status()).cluster_id == cluster

        await client1.remove_member("n2")
        await client2.leave_cluster(removed=True)

        async def is_standalone() -> bool:
            status = await client2.status()
            return status.cluster_id != cluster and [node.name for node in status.nodes] == ["n2"]

        await until(is_standalone, ignore=is_unavailable)


@pytest.mark.long
async def test_learner_renews_its_certificate_and_gets_the_ca_key_on_promotion(
    daemons: Daemons,
) -> None:
    first, second = [await asyncio.to_thread(host, daemons, name) for name in ("n1", "n2")]
    await join(first, second, MemberRole.LEARNER)
    keys = second.data_dir / "pki"
    assert not (keys / "ca.key").exists()
    assert await asyncio.to_thread(second.stop) == 0
    second.settings["tls.extra_names"] = "n2.example.org"
    await asyncio.to_thread(second.start)
    address, _, port = second.ready["https"].rpartition(":")

    async def serves_new_name() -> bool:
        shown = await asyncio.to_thread(ssl.get_server_certificate, (address, int(port)))
        certificate = x509.load_pem_x509_certificate(shown.encode())
        return x509.DNSName("n2.example.org") in names_of(certificate)

    # The log does not identify this renewal: a change of the host's addresses also causes one.
    await until(serves_new_name)

    await asyncio.to_thread(blixard, first, "cluster", "promote", "n2")

    async def has_ca_key() -> bool:
        return (keys / "ca.key").exists()

    await until(has_ca_key, ignore=is_unavailable)
    assert (keys / "ca.key").read_bytes() == (first.data_dir / "pki" / "ca.key").read_bytes()
