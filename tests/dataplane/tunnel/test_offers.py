"""Authorizing a tunnel, and the errors when a tunnel cannot be opened."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError, Code
from tests.support.migration.tunnels import (
    Guest,
    TunnelHost,
    open_stream,
    open_tunnel,
    second_guest_sockets,
)
from tests.support.security.member_certificates import Authority, authority, member


async def test_offer_is_valid_once_for_one_node_and_operation(
    hosts: list[TunnelHost], guest: Guest
) -> None:
    n1, n2, n3 = hosts
    offer = await n2.tunnels.admit("n1", "move-1", n2.sockets)
    for host, bad, reason in (
        (n3, offer, "stolen"),
        (n1, replace(offer, operation="move-2"), "other_migration"),
        (n1, replace(offer, ticket=bytes(32)), "unknown"),
    ):
        with pytest.raises(BlixardError, match=f"n2 refused the data channel: {reason}") as refused:
            await host.tunnels.open(bad, host.sockets)
        assert refused.value.code is Code.UNAVAILABLE
        assert not host.vm.exists()
    tunnel = await n1.tunnels.open(offer, n1.sockets)
    with pytest.raises(BlixardError, match="n2 refused the data channel: used"):
        await n1.tunnels.open(offer, second_guest_sockets(n1))
    source, target = await open_stream(hosts, guest, "control")  # the first tunnel still works
    source[1].write(b"on")
    assert await target[0].readexactly(2) == b"on"
    await tunnel.close()
    assert n2.refused == {"stolen": 1, "other_migration": 1, "unknown": 1, "used": 1}


async def test_closed_port_error_names_the_setting(hosts: list[TunnelHost]) -> None:
    offer = await hosts[1].tunnels.admit("n1", "move-1", hosts[1].sockets)
    with socket.socket() as ours:  # bound but not listening, so no other program can take the port
        ours.bind(("127.0.0.1", 0))
        port = ours.getsockname()[1]
        with pytest.raises(BlixardError) as refused:
            await hosts[0].tunnels.open(replace(offer, port=port), hosts[0].sockets)
    assert refused.value.code is Code.UNAVAILABLE
    assert refused.value.message.startswith(f"cannot connect to n2 at 127.0.0.1:{port}: ")
    assert refused.value.message.endswith("choose another port with migration.bind_address")


async def test_port_in_use_error_names_the_address(hosts: list[TunnelHost]) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        host = TunnelHost(hosts[0].vm.parent, 4, hosts[0].members, address=address)
        with pytest.raises(BlixardError, match=f"cannot listen for migrations on {address}"):
            await host.tunnels.admit("n1", "move-1", host.sockets)


async def test_updated_certificate_is_used_and_the_process_has_no_capabilities(
    hosts: list[TunnelHost], guest: Guest
) -> None:
    await (await open_tunnel(hosts)).close()
    untrusted = Authority().issue(member(2))
    await hosts[1].tunnels.update_credentials(untrusted)
    with pytest.raises(BlixardError, match="cannot open a data channel to n2"):
        await open_tunnel(hosts)
    await hosts[1].tunnels.update_credentials(authority().issue(member(2)))
    await (await open_tunnel(hosts)).close()
    status = Path(f"/proc/{hosts[0].pid}/status").read_text()
    assert int(status.split("CapEff:")[1].split()[0], 16) == 0


async def test_cancelled_open_leaves_nothing(hosts: list[TunnelHost], guest: Guest) -> None:
    n1, n2, _ = hosts
    offer = await n2.tunnels.admit("n1", "move-1", n2.sockets)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.setblocking(False)
        port = silent.getsockname()[1]
        work = n1.tunnels.open(replace(offer, port=port), n1.sockets)
        opening = spawn(work, name="opening", on_failure=lambda _: None)
        connection, _ = await asyncio.get_running_loop().sock_accept(silent)
        assert n1.vm.exists()
        opening.cancel()
        with pytest.raises(asyncio.CancelledError):
            await opening
        connection.close()
    assert not n1.vm.exists()
    await (await n1.tunnels.open(offer, n1.sockets)).close()


async def test_new_attempt_replaces_the_previous_tunnel(
    hosts: list[TunnelHost], guest: Guest
) -> None:
    first = await open_tunnel(hosts)
    await hosts[1].tunnels.admit("n1", "move-1", hosts[1].sockets)
    assert await first.wait_ended() == "n2: a new attempt replaced the tunnel"


async def test_removed_member_is_disconnected(hosts: list[TunnelHost], guest: Guest) -> None:
    tunnel = await open_tunnel(hosts)
    await hosts[0].tunnels.disconnect_member(2)
    assert await tunnel.wait_ended() == "n2 was removed from the cluster"
