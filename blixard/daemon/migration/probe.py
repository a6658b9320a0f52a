"""Tests whether the source of a migration can reach the target's ports for native TLS.

QEMU would wait for minutes if a firewall drops its packets. So before each migration, the target's
daemon briefly listens on the ports, and the source's daemon connects to them. Both daemons
authenticate with their node certificates.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from contextlib import suppress

from blixard.dataplane.channel.identity import Peer, TlsContexts, peer_uri

CONNECT_SECONDS = 2.0
"""The timeout of a probe, which is long enough for TCP to retransmit a lost packet.

If a firewall drops the probe, the migration is delayed by this time.
"""
LISTEN_SECONDS = 5.0
_END = b"\n"


async def answer(listeners: Sequence[socket.socket], contexts: TlsContexts, source: Peer) -> None:
    """Answer one probe from `source` on each listening socket, and close the sockets."""
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(LISTEN_SECONDS), asyncio.TaskGroup() as group:
                for listener in listeners:
                    group.create_task(_answer(listener, contexts, source))
    finally:
        for listener in listeners:
            listener.close()


async def _answer(listener: socket.socket, contexts: TlsContexts, source: Peer) -> None:
    answered = asyncio.Event()

    def on_connection(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if peer_uri(writer.get_extra_info("ssl_object")) == source.uri:
            server.close()  # before the reply, so that the port is free when QEMU needs it
            writer.write(_reply(*writer.get_extra_info("sockname")[:2]))
            answered.set()
        writer.close()

    server = await asyncio.start_server(
        on_connection,
        sock=listener,
        ssl=contexts.server,
        ssl_handshake_timeout=CONNECT_SECONDS,
        start_serving=False,
    )
    try:
        await server.start_serving()
        await answered.wait()
    finally:
        server.close()


async def find_problem(address: str, port: int, contexts: TlsContexts, target: Peer) -> str:
    """Probe a port. Return '' if QEMU can use the port, or else the problem.

    The problem is worded to follow the name of the source node, as in "cannot connect to ...".
    """
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            reader, writer = await asyncio.open_connection(
                address, port, ssl=contexts.client, server_hostname=target.host
            )
            try:
                reply = await reader.readuntil(_END)
            finally:
                writer.close()
    except TimeoutError:
        cause = f"no response within {CONNECT_SECONDS:g} s"
    except ConnectionRefusedError:
        cause = "connection refused"
    except (EOFError, asyncio.LimitOverrunError):
        cause = "the probe was not accepted"
    except OSError as error:
        cause = str(error)
    else:
        # libvirt makes the target's QEMU listen on the address to which the source connects, so
        # that address must be local to the target. With NAT, the reply has a different address.
        if reply == _reply(address, port):
            return ""
        return f"reaches {target.name} only through address translation (NAT)"
    return (
        f"cannot connect to port {port} of {target.name} ({cause}): open the ports of "
        "migration.native_ports between the nodes"
    )


def _reply(address: str, port: int) -> bytes:
    """Return the reply to a probe that has arrived at this address and port."""
    return f"{address.removeprefix('::ffff:')} {port}".encode() + _END
