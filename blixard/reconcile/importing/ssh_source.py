"""Reads a VM from a libvirt or Proxmox host with OpenSSH's client.

The playbook ``live_import`` writes the address, the pinned host keys and a private key into a
directory on the node. Requests and the cluster state contain only that directory's name.

On the source host, the key can run only the program in the role's ``files/source``. That program
reads one line with a request, and replies with one line of JSON, or exits with a message. After a
``read`` request, the connection carries NBD.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec

from blixard.aiokit.blocking import in_thread
from blixard.foreign_vms.machine import sanitize
from blixard.hypervisor.disks.nbd import ALLOCATION, HANDSHAKE_SECONDS, NbdClient
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code

SOURCES_DIRECTORY = "import-sources"
_REPLY_SECONDS = 120.0
_DESCRIPTION_BYTES_MAX = 64 << 20
_MESSAGE_BYTES_MAX = 1 << 16
_READY = b"{}\n"
_SSH_FAILED = 255
_OPTIONS = (
    "BatchMode=yes",
    "IdentityFile=key",
    "IdentitiesOnly=yes",
    "IdentityAgent=none",
    "StrictHostKeyChecking=yes",
    "HostKeyAlias=source",
    "UserKnownHostsFile=known_hosts",
    "GlobalKnownHostsFile=/dev/null",
    "UpdateHostKeys=no",
    "ConnectTimeout=15",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=3",
    # With AES instructions, this cipher is several times as fast as OpenSSH's first choice.
    "Ciphers=^aes128-gcm@openssh.com",
    "LogLevel=ERROR",
)


class SourceVm(Value, frozen=True):
    """The source host's reply to ``describe``. The keys of the dicts are `MachineFile` labels.

    `lock_id` is empty until the VM is off and cannot start. The ID is no secret: it only tells the
    disks at this shutdown from the disks at a later one. `allocated_bytes` omits block devices,
    whose allocation is unknown. A revert to one of the `snapshots` would remove the lock.
    `interface_names` has the guest agent's name for each MAC address.
    """

    host: str
    description: str
    autostart: bool
    lock_id: str
    disk_bytes: dict[str, int]
    allocated_bytes: int
    state_files: dict[str, bytes]
    snapshots: tuple[str, ...] = ()
    interface_names: dict[str, str] = {}


class SshSource:
    """One prepared import. `name` must be a valid VM name, because it becomes part of a path.

    The methods raise NOT_FOUND if the import is not prepared, UNAVAILABLE if the connection or the
    login fails, and FAILED_PRECONDITION if the source host refuses the request.
    """

    def __init__(self, data_dir: Path, name: str) -> None:
        self._directory = data_dir / SOURCES_DIRECTORY / name
        self._name = name

    async def describe(self) -> SourceVm:
        """Return the VM's description, the sizes of its disks, and its UEFI and TPM state."""
        async with self._request("describe", _DESCRIPTION_BYTES_MAX) as (reply, _):
            try:
                return msgspec.json.decode(reply, type=SourceVm)
            except msgspec.DecodeError:
                raise self._invalid_reply() from None

    @asynccontextmanager
    async def open_disk(self, lock_id: str, label: str) -> AsyncIterator[NbdClient]:
        """Open a disk. The source host checks each time that the VM is locked and unchanged."""
        async with self._request(f"read {lock_id} {label}", len(_READY)) as (reply, connection):
            if reply != _READY:
                raise self._invalid_reply()
            connection.settimeout(HANDSHAKE_SECONDS)
            client = NbdClient(connection.dup(), f"disk {label} on the source host")
            try:
                await client.open("", ALLOCATION)
                yield client
            finally:
                await client.close()

    @asynccontextmanager
    async def _request(
        self, request: str, reply_bytes_max: int
    ) -> AsyncIterator[tuple[bytes, socket.socket]]:
        connection, ssh_end = socket.socketpair()
        with connection:
            connection.setblocking(False)
            with ssh_end:
                connection.sendall(f"{request}\n".encode())
                process = await self._start_ssh(ssh_end)
            try:
                yield await self._reply(process, connection, reply_bytes_max), connection
            finally:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.communicate()

    async def _start_ssh(self, streams: socket.socket) -> asyncio.subprocess.Process:
        if not await in_thread((self._directory / "config").exists):
            raise BlixardError(
                Code.NOT_FOUND,
                f"no import named {self._name} is prepared on this node: run the playbook "
                "blixard.core.live_import",
            )
        try:
            return await asyncio.create_subprocess_exec(
                *("ssh", "-T", "-F", "config", *(f"-o{option}" for option in _OPTIONS)),
                *("source", "false"),  # the key's forced command replaces this command
                cwd=self._directory,
                stdin=streams.fileno(),
                stdout=streams.fileno(),
                stderr=asyncio.subprocess.PIPE,
            )
        except OSError as error:
            message = f"cannot run ssh, of the package openssh-client: {error.strerror}"
            raise BlixardError(Code.FAILED_PRECONDITION, message) from error

    async def _reply(
        self, process: asyncio.subprocess.Process, connection: socket.socket, bytes_max: int
    ) -> bytes:
        assert process.stderr is not None
        try:
            async with asyncio.timeout(_REPLY_SECONDS):
                if (reply := await _read_line(connection, bytes_max)) is not None:
                    return reply
                status = await process.wait()
                output = await process.stderr.read(_MESSAGE_BYTES_MAX)
        except TimeoutError:
            status, output = _SSH_FAILED, b"no reply"
        reason = sanitize(output.decode(errors="replace").strip().rpartition("\n")[2])
        if 0 <= status < _SSH_FAILED:
            message = f"the source host of {self._name} refused the request: {reason}"
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        message = f"cannot connect to the source host of {self._name}: {reason}"
        raise BlixardError(Code.UNAVAILABLE, message)

    def _invalid_reply(self) -> BlixardError:
        return BlixardError(
            Code.FAILED_PRECONDITION,
            f"the source host of {self._name} sent an invalid reply: make sure that the startup "
            "files of the user's shell print nothing",
        )


async def _read_line(connection: socket.socket, bytes_max: int) -> bytes | None:
    """Read up to a newline or `bytes_max`. Return None if the connection ends before."""
    loop, line = asyncio.get_running_loop(), bytearray()
    while not line.endswith(b"\n") and len(line) < bytes_max:
        try:
            data = await loop.sock_recv(connection, min(bytes_max - len(line), 1 << 18))
        except ConnectionError:
            return None
        if not data:
            return None
        line += data
    return bytes(line)
