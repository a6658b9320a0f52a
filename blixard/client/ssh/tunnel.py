"""Connects to a daemon's Unix socket on another host, with many channels over one SSH login."""

from __future__ import annotations

import asyncio
import socket
import subprocess

import paramiko

from blixard.aiokit.abandonable import run_abandonable
from blixard.client.grammar import Address
from blixard.client.ssh.login import broken, log_in, translated
from blixard.client.ssh.pipe import near_end
from blixard.client.ssh.route import Route, route_to
from blixard.client.ssh.sockets import FarSocket, SessionRefusedError, Transport
from blixard.model.errors import BlixardError, invalid
from blixard.transport.tcp_keepalive import enable_keepalive
from blixard.transport.unreachable import unavailable

CONNECT_SECONDS = 10.0
HOPS_MAX = 8
LOGINS_MAX = 4
"""The maximum number of SSH logins per tunnel.

If the SSH server does not forward Unix sockets, each connection runs `blixard.client.relay` in its
own SSH session. By default sshd allows ten sessions per login, so one login may not be enough.
"""


class Tunnel:
    """Opens connections for the HTTP client to an ``ssh://`` address.

    The tunnel logs in on first use, and again after a disconnect.
    """

    def __init__(self, address: Address) -> None:
        self._address = address
        self._logins: list[_Login] = []
        self._lock = asyncio.Lock()

    async def connect(self) -> socket.socket:
        """Return a new socket that is connected to the daemon, logging in first if needed."""
        full: list[_Login] = []
        while len(full) < LOGINS_MAX:
            login = await self._login_except(full)
            try:
                return await run_abandonable(login.open, undo=socket.socket.close, name="ssh")
            except SessionRefusedError:
                full.append(login)
        raise broken(
            str(self._address).removeprefix("ssh://"),
            "the server refuses further sessions (sshd_config: MaxSessions)",
        )

    def lost(self, reason: str) -> BlixardError:
        """Return the error for a broken connection.

        If an SSH login was lost, the error says so.
        """
        if not self._logins or not all(login.alive for login in self._logins):
            return broken(str(self._address).removeprefix("ssh://"), "the connection was lost")
        return unavailable(str(self._address), reason)

    async def close(self) -> None:
        """Close the SSH logins."""
        await self._close(list(self._logins))

    async def _login_except(self, full: list[_Login]) -> _Login:
        async with self._lock:
            await self._close([login for login in self._logins if not login.alive])
            login = next((login for login in self._logins if login not in full), None)
            if login is None:
                login = await run_abandonable(
                    lambda: _Login(self._address), undo=_Login.close, name="ssh"
                )
                self._logins.append(login)
            return login

    async def _close(self, logins: list[_Login]) -> None:
        self._logins = [login for login in self._logins if login not in logins]
        for login in logins:
            await run_abandonable(login.close, undo=bool, name="ssh")


class _Login:
    """An SSH login on the host of an address, through any configured jump hosts.

    :raises BlixardError: from the constructor: UNAUTHENTICATED if host key verification or user
        authentication fails, UNAVAILABLE if the connection breaks.
    """

    def __init__(self, address: Address) -> None:
        self._transports: list[Transport] = []
        self._proxy_processes: list[subprocess.Popen[bytes]] = []
        self._hops = 0
        try:
            self._route, transport = self._log_in(address, None)
        except BaseException:
            self.close()
            raise
        self._socket = FarSocket(transport, address.path, str(self._route))

    @property
    def alive(self) -> bool:
        return all(transport.is_active() for transport in self._transports)

    def open(self) -> socket.socket:
        """Open a connection to the remote socket."""
        return near_end(translated(self._route, self._socket.connect))

    def close(self) -> None:
        for transport in reversed(self._transports):
            transport.close()
        for program in self._proxy_processes:
            program.terminate()
            program.wait()

    def _log_in(
        self, address: Address, jumps: tuple[Address, ...] | None
    ) -> tuple[Route, Transport]:
        """Log in through `jumps`, or through the configured jump hosts if `jumps` is None."""
        self._hops += 1
        if self._hops > HOPS_MAX:  # probably a loop of jump hosts
            raise invalid("endpoint", f"{address}: more than {HOPS_MAX} jump hosts")
        route = route_to(address)
        transport = log_in(
            route, self._open_connection(route, route.jumps if jumps is None else jumps)
        )
        self._transports.append(transport)
        return route, transport

    def _open_connection(
        self, route: Route, jumps: tuple[Address, ...]
    ) -> socket.socket | paramiko.Channel:
        if jumps:
            # Only the first jump host may use jump hosts from its own configuration. Each later
            # jump host is reached through the hosts before it.
            _, last = self._log_in(jumps[-1], jumps[:-1] or None)
            target, source = (route.host, route.port), ("127.0.0.1", 0)
            return translated(
                route,
                lambda: last.open_channel("direct-tcpip", target, source, timeout=CONNECT_SECONDS),
            )
        if route.command:
            return self._start_proxy_command(route.command)
        sock = translated(
            route, lambda: socket.create_connection((route.host, route.port), CONNECT_SECONDS)
        )
        enable_keepalive(sock)
        return sock

    def _start_proxy_command(self, command: str) -> socket.socket:
        """Start a ProxyCommand in a shell, as OpenSSH does.

        Return a socket that is connected to the command's stdin and stdout.
        """
        own_end, child_end = socket.socketpair()
        with child_end:
            child_fd = child_end.fileno()
            program = subprocess.Popen(
                ["/bin/sh", "-c", f"exec {command}"], stdin=child_fd, stdout=child_fd
            )
        self._proxy_processes.append(program)
        return own_end
