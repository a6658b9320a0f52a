"""Switches a root disk from a streamed base image to the local file.

A streamed base image is read over NBD while the node is still fetching the image. For an active
guest, libvirt's block copy writes the overlay's data to a new overlay that is backed by the local
file. The guest then *pivots* to that copy. The guest is paused from before the pivot until the
switch is committed (see `blixard.hypervisor.host.streaming_disk`). The old and the new overlay have
equal content during that pause, so a crash at any point loses no write.

Every function blocks and may raise libvirtError or OSError.
"""

from __future__ import annotations

import time
from typing import Any, NamedTuple

import libvirt

from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.host import streaming_disk
from blixard.hypervisor.host.files import write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.libvirt.definitions import definition_xml
from blixard.hypervisor.libvirt.domain import block_copy, lifecycle
from blixard.hypervisor.libvirt.domain.lookup import require_managed
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.xml import root_disk
from blixard.hypervisor.libvirt.xml.root_disk import ROOT_DISK
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError, Code

COPY_WAIT_SECONDS = 2.0
"""How long one call waits for the copy. Other calls for the same domain are blocked meanwhile."""

_POLL_SECONDS = 0.05
_RESUME = b"resume"


class SwitchState(NamedTuple):
    """The progress of the switch. `guest_streams` is true for an active guest before its pivot."""

    is_active: bool
    is_saved: bool
    guest_streams: bool
    is_copying: bool


class BaseSwitch:
    """The steps of one domain's switch. Each public method takes a ``virConnect``."""

    def __init__(self, uuid: str, owner: str, overlay: Overlay, files: VmFiles) -> None:
        self._uuid = uuid
        self._owner = owner
        self._overlay = overlay
        self._files = files

    def inspect(self, connect: Any) -> SwitchState:
        """Return the state of the switch. Raises UNAVAILABLE if QEMU hangs."""
        domain = self._domain(connect)
        live = from_xml(definition_xml(domain, live=True))
        is_active = live.get("id") is not None
        return SwitchState(
            is_active=is_active,
            is_saved=not is_active and is_saved(domain),
            guest_streams=is_active and root_disk.is_streamed(live),
            is_copying=root_disk.block_copy(live) is not None,
        )

    def start_copy(self, connect: Any) -> None:
        """Start copying the guest's overlay into the empty overlay at the disk's final path."""
        domain = self._domain(connect)
        if domain.snapshotNum():
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                "the domain has snapshots that were taken outside Blixard, and the switch would "
                "lose them: delete those snapshots",
            )
        target = root_disk.copy_target_xml(self._overlay.path, self._overlay)
        flags = block_copy.FLAGS | libvirt.VIR_DOMAIN_BLOCK_COPY_REUSE_EXT
        domain.blockCopy(ROOT_DISK, target, None, flags)

    def pivot_when_ready(self, connect: Any, *, resume_after_error: bool) -> bool:
        """Pivot and commit if the copy is ready within `COPY_WAIT_SECONDS`.

        Return whether the switch was committed.
        """
        domain = self._domain(connect)
        deadline = time.monotonic() + COPY_WAIT_SECONDS
        while True:
            copy = root_disk.block_copy(from_xml(definition_xml(domain, live=True)))
            if copy is not None and copy.get("ready") == "yes":
                break
            if copy is None or time.monotonic() > deadline:
                return False
            time.sleep(_POLL_SECONDS)  # poll, because this connection receives no events
        if not self._files.switch_note.exists():
            state, reason = domain.state()
            should_run = state != libvirt.VIR_DOMAIN_PAUSED or (
                resume_after_error and reason == libvirt.VIR_DOMAIN_PAUSED_IOERROR
            )
            write_private(self._files.switch_note, _RESUME if should_run else b"")
        try:
            lifecycle.pause(connect, uuid=self._uuid, owner=self._owner)
            domain.blockJobAbort(ROOT_DISK, libvirt.VIR_DOMAIN_BLOCK_JOB_ABORT_PIVOT)
        finally:
            has_pivoted = self._conclude_pivot(connect)
        return has_pivoted

    def undo(self, connect: Any) -> None:
        """Cancel and discard the copy, and undo the switch's pause. Only valid before the pivot."""
        self._cancel_copy(connect)
        streaming_disk.discard_copy(self._files)
        self._resume(connect)
        self._files.switch_note.unlink(missing_ok=True)

    def commit(self, connect: Any) -> None:
        """Commit the switch of a domain that is off or has pivoted."""
        domain = self._domain(connect)
        flags = libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE
        definition = from_xml(domain.XMLDesc(flags))
        # libvirt rewrites the persistent definition at a pivot. So if an inactive domain's
        # definition still refers to the streamed image, the guest has never run on the copy, and
        # the copy is discarded.
        if root_disk.is_streamed(definition):
            if not domain.isActive():
                streaming_disk.discard_copy(self._files)
            root_disk.use_local_base(definition, self._overlay)
            connect.defineXMLFlags(to_xml(definition), libvirt.VIR_DOMAIN_DEFINE_VALIDATE)
        streaming_disk.commit(self._files)
        self._resume(connect)

    def refresh_security_profile(self, connect: Any) -> None:
        """Call `block_copy.refresh_security_profile` for the active guest."""
        block_copy.refresh_security_profile(self._domain(connect), self._files)

    def _conclude_pivot(self, connect: Any) -> bool:
        """Commit or undo, depending on the file that the guest now uses. Return True on commit."""
        if self.inspect(connect).guest_streams:
            self.undo(connect)
            return False
        self.commit(connect)
        return True

    def _cancel_copy(self, connect: Any) -> None:
        if self.inspect(connect).is_copying:
            self._domain(connect).blockJobAbort(ROOT_DISK, 0)

    def _resume(self, connect: Any) -> None:
        note = self._files.switch_note
        if note.exists() and note.read_bytes() == _RESUME:
            lifecycle.resume(connect, uuid=self._uuid, owner=self._owner)

    def _domain(self, connect: Any) -> Any:
        return require_managed(connect, self._uuid, self._owner)
