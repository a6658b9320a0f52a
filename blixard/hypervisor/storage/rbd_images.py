"""Runs the commands of the program `rbd` on one image, and serves the image with qemu-nbd."""

from __future__ import annotations

import errno
import os
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import structlog

from blixard.hypervisor.ceph import commands
from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.ceph.secure_mode import configuration_text
from blixard.hypervisor.contract.checkpoints import Extent
from blixard.hypervisor.disks import qemu_nbd
from blixard.hypervisor.disks.checkpoint_names import chain_of
from blixard.hypervisor.disks.extents import intersect, total_bytes
from blixard.hypervisor.disks.nbd import NbdClient
from blixard.hypervisor.disks.qemu_img import BlockNode
from blixard.hypervisor.host import rbd_names
from blixard.hypervisor.host.rbd_names import RbdName
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, Sandbox, fd_path
from blixard.syscalls import memfd_create

IO_SECONDS = 60
"""How long one read or write of a copy may wait for Ceph. A guest waits without a limit."""
QEMU_SANDBOX = Sandbox(None)
"""QEMU's tools read raw images from Ceph, so they parse nothing that a guest has written.

They do not run as the user that parses disk images, which must not be able to read the key.
"""
QEMU_LIMITS = Limits(
    wall_seconds=7 * 86_400,
    cpu_seconds=7 * 86_400,
    memory_bytes=8 << 30,
    processes=1 << 15,
    open_files=1024,  # the library connects to every OSD that it needs
)

EXACT_DIFF_BYTES = 4 << 30
"""Up to this size of an image, listing the exact changes costs less than a second program."""

_REQUESTS_PER_OBJECT_READ = 64
"""Reading and hashing an object of 4 MiB costs about as much as this many requests for a diff."""
_FEATURES = "--image-feature=layering,exclusive-lock,object-map,fast-diff,deep-flatten"
_PARALLEL = "--rbd-concurrent-management-ops=64"
_FULL_ERRORS = frozenset({errno.ENOSPC, errno.EDQUOT})
CHECKPOINT_PREFIX = "_"
"""Begins the name of a checkpoint's snapshot. The name of a VM's snapshot cannot begin so."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class RbdImage:
    """An image, which need not exist. Methods raise UNAVAILABLE if Ceph fails."""

    connection: CephConnection
    name: RbdName

    def sibling(self, kind: str, key: str) -> RbdImage:
        """Return another image of the same pool."""
        return RbdImage(self.connection, self.name._replace(kind=kind, key=key))

    async def info(self, snapshot: str = "") -> dict[str, Any] | None:
        """Return the output of ``rbd info``; None if the image or the snapshot does not exist."""
        info: dict[str, Any] | None = await self._query("info", self._spec(snapshot))
        return info

    async def used_bytes(self) -> int | None:
        """Return the space of the image and its snapshots, without its parent; None if missing."""
        usage = await self._query("du", self._spec())
        return None if usage is None else sum(image["used_size"] for image in usage["images"])

    async def exclusive_bytes(self) -> dict[str, int]:
        """Return the space of the objects that only one snapshot has, by the snapshot's name.

        Those were written after the previous snapshot, and changed again before the next one.
        ``rbd du`` would also count the objects that the image still uses.
        """
        names = await self.snapshots()
        steps = []
        for since, snapshot in pairwise(("", *names, "")) if names else ():
            options = ("--whole-object", *([f"--from-snap={since}"] if since else []))
            entries = await self._query("diff", *options, self._spec(snapshot), is_long=True)
            if entries is None:
                raise self.missing_error()
            steps.append(entries)
        return {
            name: total_bytes(
                intersect(
                    (Extent(e["offset"], e["length"]) for e in before if e["exists"] == "true"),
                    (Extent(e["offset"], e["length"]) for e in after),
                )
            )
            for name, (before, after) in zip(names, pairwise(steps), strict=True)
        }

    async def create(self, size_bytes: int) -> bool:
        """Create an empty image. Return False if the image exists."""
        arguments = (*self._new_image_options, f"--size={size_bytes}B", self._spec())
        return await self._change("create", *arguments, tolerate={errno.EEXIST})

    async def clone(self, parent: RbdImage, snapshot: str) -> bool:
        """Create the image as a clone. Return False if it exists, or if the parent does not."""
        # With format 2, the parent's snapshot needs no protection.
        arguments = (
            *self._new_image_options,
            "--rbd-default-clone-format=2",
            parent._spec(snapshot),
        )
        tolerated = {errno.EEXIST, errno.ENOENT}
        return await self._change("clone", *arguments, self._spec(), tolerate=tolerated)

    async def resize(self, size_bytes: int) -> None:
        """Grow the image. Ceph refuses a smaller size, and the current size too."""
        await self._change("resize", "--no-progress", f"--size={size_bytes}B", self._spec())

    async def flatten(self) -> None:
        """Make a clone independent of its parent. A guest may be using the image."""
        if "parent" in (await self.info() or {}):
            await self._change("flatten", "--no-progress", _PARALLEL, self._spec(), is_long=True)

    async def rename(self, target: RbdImage) -> bool:
        """Rename the image. Return False if it does not exist, or if the target does."""
        tolerated = {errno.EEXIST, errno.ENOENT}
        return await self._change("rename", self._spec(), target._spec(), tolerate=tolerated)

    async def remove(self) -> None:
        """Remove the image and its snapshots, if it exists. Ceph refuses while it is in use."""
        try:
            await self._remove()
        except CephError as error:
            if error.errno != errno.ENOTEMPTY:
                raise
            await self._purge_snapshots()
            await self._remove()

    async def _remove(self) -> None:
        arguments = ("rm", "--no-progress", _PARALLEL, self._spec())
        is_removed = await self._change(*arguments, tolerate={errno.ENOENT}, is_long=True)
        # rbd also exits with ENOENT if a full pool keeps it from creating the object rbd_trash.
        if not is_removed and await self.info() is not None:
            raise CephError(
                f"Ceph did not remove {self.name.path}: if the Ceph pool is full, raise its quota "
                "or add space until the first image is removed"
            )

    async def _purge_snapshots(self) -> None:
        """Delete all snapshots, or none if the image would have to stay anyway."""
        if await self.has_clones():
            raise CephError(
                f"{self.name.path} has clones: flatten or remove the images that "
                f"'rbd children --all {self.name.spec}' lists",
                errno.ENOTEMPTY,
            )
        if self.name.kind != rbd_names.BASE and (names := await self.named_snapshots()):
            _log.warning("deleting a disk with its snapshots", disk=self.name.path, snapshots=names)
        await self._change("snap", "purge", "--no-progress", self._spec(), is_long=True)

    async def has_clones(self) -> bool:
        """Return whether any image, even one in Ceph's trash, is a clone of this image."""
        return bool(await self._query("children", "--all", self._spec()))

    async def snapshots(self) -> list[str]:
        """Return the names of the image's snapshots."""
        return [entry["name"] for entry in await self._query("snap", "ls", self._spec()) or ()]

    async def named_snapshots(self) -> list[str]:
        """Return the names of the snapshots that are not checkpoints."""
        return [
            name
            for name in await self.snapshots()
            if not (name.startswith(CHECKPOINT_PREFIX) and chain_of(name[1:]))
        ]

    async def create_snapshot(self, name: str) -> bool:
        """Take a snapshot. Return False if it exists."""
        arguments = ("snap", "create", "--no-progress", self._spec(name))
        return await self._change(*arguments, tolerate={errno.EEXIST})

    async def delete_snapshot(self, name: str) -> None:
        """Delete a snapshot, if it exists. A guest may be using the image."""
        arguments = ("snap", "rm", "--no-progress", self._spec(name))
        await self._change(*arguments, tolerate={errno.ENOENT})

    async def roll_back(self, name: str) -> None:
        """Give the image the content and the size of a snapshot."""
        arguments = ("snap", "rollback", "--no-progress", _PARALLEL, self._spec(name))
        if not await self._change(*arguments, tolerate={errno.ENOENT}, is_long=True):
            message = f"the disk {self.name.path} has no snapshot {name!r}"
            raise BlixardError(Code.FAILED_PRECONDITION, message)

    async def written_extents(
        self, size_bytes: int, snapshot: str = "", since: str = ""
    ) -> list[Extent]:
        """Return the ranges that have changed since a snapshot, or else all that may hold data.

        Ranges that Ceph reports as discarded count as data. Reading them is cheap, and is correct
        even where a clone shows its parent's data again.

        An exact list costs one request for every possible object. The object map lists whole
        objects without those requests, and that list is used where reading the objects is cheaper.

        :param size_bytes: the image's approximate size, which only selects the method.
        """
        options = (f"--from-snap={since}",) if since else ()
        if size_bytes > EXACT_DIFF_BYTES:
            objects = await self._diff(snapshot, "--whole-object", *options)
            if total_bytes(objects) * _REQUESTS_PER_OBJECT_READ < size_bytes:
                return objects
        return await self._diff(snapshot, *options)

    @asynccontextmanager
    async def serve(
        self, *options: str, snapshot: str = "", lendable: bool = False
    ) -> AsyncIterator[NbdClient]:
        """Open the image, or a snapshot of it, with these options of qemu-nbd."""
        with self.block_node(snapshot) as (node, configuration):
            async with qemu_nbd.serve_node(
                self.name.path,
                node,
                [configuration],
                ("--cache=none", *options),
                sandbox=QEMU_SANDBOX,
                limits=QEMU_LIMITS,
                lendable=lendable,
            ) as client:
                yield client

    @contextmanager
    def block_node(self, snapshot: str = "") -> Iterator[tuple[BlockNode, int]]:
        """Yield QEMU's options for the image, and a descriptor that the program must inherit.

        The descriptor is a configuration file in memory, so the key is in no argument.
        """
        connection = self.connection
        settings = {
            "mon_host": ",".join(connection.monitors),
            "key": connection.key,
            "keyring": os.devnull,
            "client_mount_timeout": str(commands.OPERATION_SECONDS),
            "rados_mon_op_timeout": str(IO_SECONDS),
            "rados_osd_op_timeout": str(IO_SECONDS),
        }
        with qemu_nbd.inheritable(memfd_create("ceph.conf")) as configuration:
            os.write(configuration, configuration_text(settings | connection.settings).encode())
            image = {
                "driver": "rbd",
                "pool": connection.pool,
                "image": self.name.image,
                "user": connection.user,
                "conf": fd_path(configuration),
            }
            if connection.namespace:
                image["namespace"] = connection.namespace
            if snapshot:
                image["snapshot"] = snapshot
            yield {"driver": "raw", "file": image}, configuration

    def missing_error(self) -> BlixardError:
        """Return the error for an image that should exist."""
        return BlixardError(Code.FAILED_PRECONDITION, f"the disk {self.name.path} is missing")

    @property
    def _new_image_options(self) -> tuple[str, ...]:
        return (_FEATURES, *self.connection.creation_options)

    def _spec(self, snapshot: str = "") -> str:
        return f"{self.name.spec}@{snapshot}" if snapshot else self.name.spec

    async def _diff(self, snapshot: str, *options: str) -> list[Extent]:
        entries = await self._query("diff", _PARALLEL, *options, self._spec(snapshot), is_long=True)
        if entries is None:
            raise self.missing_error()
        return [Extent(entry["offset"], entry["length"]) for entry in entries]

    async def _query(self, *arguments: str, is_long: bool = False) -> Any:
        """Return a command's output; None if the image does not exist."""
        try:
            return await commands.run_json(
                self.connection, "rbd", *arguments, deadline_seconds=_deadline(is_long)
            )
        except CephError as error:
            if error.errno == errno.ENOENT:
                return None
            raise self._describe(error) from error

    async def _change(
        self, *arguments: str, tolerate: Collection[int] = (), is_long: bool = False
    ) -> bool:
        """Run a command. Return False if it fails with one of the error numbers in `tolerate`."""
        try:
            await commands.run(
                self.connection, "rbd", *arguments, deadline_seconds=_deadline(is_long)
            )
        except CephError as error:
            if error.errno in tolerate:
                return False
            raise self._describe(error) from error
        return True

    def _describe(self, error: CephError) -> BlixardError:
        message = f"{self.name.path}: {error.message}"
        if error.errno in _FULL_ERRORS:
            return BlixardError(Code.RESOURCE_EXHAUSTED, message)
        return CephError(message, error.errno)


async def list_images(connection: CephConnection) -> list[RbdImage]:
    """Return the images of a Blixard pool, without other images in the same Ceph pool."""
    listed = await commands.run_json(connection, "rbd", "ls", connection.pool_spec)
    names = (rbd_names.parse(f"rbd:{connection.pool_spec}/{image}") for image in listed)
    return [
        RbdImage(connection, name) for name in names if name and name.pool_id == connection.pool_id
    ]


def _deadline(is_long: bool) -> float | None:
    """Work that grows with an image's size is limited only by the timeout of each operation."""
    return None if is_long else commands.DEADLINE_SECONDS
