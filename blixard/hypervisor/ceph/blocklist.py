"""Finds the clients of RBD images, and fences clients through Ceph's blocklist.

An entry names one client by its address and nonce, and never a whole host. The host's Ceph daemons
and its other guests therefore keep working, and so does every client that the host opens later.
"""

from __future__ import annotations

import asyncio
import errno
import re
from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from blixard.hypervisor.ceph.commands import CephError, run, run_json
from blixard.hypervisor.ceph.connection import CephConnection

ENTRY_LIFETIME = timedelta(days=3650)
"""A frozen client can write again once its entry has expired. Ceph's default is one hour."""
_LIFETIME_MIN = timedelta(days=365)
_EXITED_LIFETIME = timedelta(hours=1)
_ONE_CLIENT = re.compile(r"(?:v[12]:|any:)?([\d.]+:\d+/[1-9]\d*|\[[0-9a-f:.]+\]:\d+/[1-9]\d*)")
"""An address with the nonce 0 would stand for every client of a host."""
_UNUSED_ADDRESS = "127.0.0.1:0/1"
_DENIED = {errno.EACCES, errno.EPERM}


class ImageLock(NamedTuple):
    """The exclusive lock of an image, which the client that wrote last holds."""

    id: str
    locker: str
    address: str


async def list_watchers(connection: CephConnection, image: str) -> set[str]:
    """Return the clients that have an image open, and have answered in the last 30 s.

    :param image: ``POOL/IMAGE``.
    """
    status = await _query_image(connection, "status", image) or {"watchers": ()}
    return {_client_address(watcher["address"]) for watcher in status["watchers"]}


async def list_locks(connection: CephConnection, image: str) -> list[ImageLock]:
    """Return the locks of an image. The lock of a dead client stays until a client breaks it."""
    locks = await _query_image(connection, "lock", "ls", image) or ()
    return [
        ImageLock(lock["id"], lock["locker"], _client_address(lock["address"])) for lock in locks
    ]


async def break_lock(connection: CephConnection, image: str, lock: ImageLock) -> None:
    """Remove the lock of a client that `fence` has fenced.

    If the next QEMU broke the lock, it would add the client to the blocklist for only one hour.
    """
    arguments = ("lock", "rm", "--rbd-blocklist-on-break-lock=false", image, lock.id, lock.locker)
    try:
        await run(connection, "rbd", *arguments)
    except CephError as error:
        if error.errno != errno.ENOENT:
            raise


async def fence(connection: CephConnection, addresses: Collection[str]) -> None:
    """Make Ceph reject all further requests of these clients. Safe to repeat.

    Call this only before a new client writes to their images, because it may replace an entry.

    :raises CephError: unless Ceph lists each client for at least a year.
    """
    await asyncio.gather(*(_add(connection, address) for address in addresses))
    # Adding an address again does not extend its entry, although Ceph prints the new expiry.
    if expiring := await _not_fenced(connection, addresses):
        await asyncio.gather(*(_replace(connection, address) for address in expiring))
        if expiring := await _not_fenced(connection, addresses):
            raise CephError(f"Ceph's blocklist has no lasting entry for {', '.join(expiring)}")


async def fence_exited(connection: CephConnection, addresses: Collection[str]) -> None:
    """Fence the clients of a process that has exited, while its writes may be under way."""
    await asyncio.gather(*(_add(connection, address, _EXITED_LIFETIME) for address in addresses))


async def may_fence(connection: CephConnection) -> bool:
    """Return whether the user may add to the blocklist, by adding an entry for one second."""
    try:
        await run(connection, "ceph", "osd", "blocklist", "add", _UNUSED_ADDRESS, "1")
    except CephError as error:
        if error.errno in _DENIED:
            return False
        raise
    return True


async def _query_image(connection: CephConnection, *arguments: str) -> Any:
    """Return the output of an `rbd` command, or None if the image does not exist."""
    try:
        return await run_json(connection, "rbd", *arguments)
    except CephError as error:
        if error.errno != errno.ENOENT:
            raise
        return None


async def _add(
    connection: CephConnection, address: str, lifetime: timedelta = ENTRY_LIFETIME
) -> None:
    seconds = str(int(lifetime.total_seconds()))
    await run(connection, "ceph", "osd", "blocklist", "add", _client_address(address), seconds)


async def _replace(connection: CephConnection, address: str) -> None:
    try:
        await run(connection, "ceph", "osd", "blocklist", "rm", address)
    except CephError as error:
        if error.errno not in _DENIED:
            raise
        raise CephError(
            f"the entry for {address} in Ceph's blocklist expires soon, and the pool's user may "
            f"not replace it: run 'ceph osd blocklist rm {address}'",
            error.errno,
        ) from error
    await _add(connection, address)


async def list_entries(connection: CephConnection) -> dict[str, datetime]:
    """Return the expiry of each entry that names a single client.

    :raises CephError: with EPROTO if the list has an unknown format.
    """
    reply = await run_json(connection, "ceph", "osd", "blocklist", "ls")
    try:
        # Up to Ceph 20, the reply is the list itself, followed by a second list for ranges.
        entries = reply["blocklist"] if isinstance(reply, dict) else reply
        return {
            match[1]: datetime.fromisoformat(entry["until"]).astimezone(UTC)
            for entry in entries
            if (match := _ONE_CLIENT.fullmatch(entry["addr"]))
        }
    except (KeyError, TypeError, ValueError) as error:
        message = "Ceph's blocklist has an unknown format, so no VM can fail over: upgrade Blixard"
        raise CephError(message, errno.EPROTO) from error


async def _not_fenced(connection: CephConnection, addresses: Collection[str]) -> list[str]:
    entries, earliest = await list_entries(connection), datetime.now(UTC) + _LIFETIME_MIN
    return sorted(set(addresses) - {client for client, end in entries.items() if end > earliest})


def _client_address(text: str) -> str:
    if (match := _ONE_CLIENT.fullmatch(text)) is None:
        raise CephError(f"{text} is not the address of a single Ceph client")
    return match[1]
