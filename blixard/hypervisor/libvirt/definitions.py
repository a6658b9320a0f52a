"""Reads domain definitions and metadata without waiting for the guest.

libvirt returns a domain's state and metadata even if QEMU hangs. The metadata includes the *mark*,
the element in which Blixard records which backend manages the domain and which revision of the VM's
spec it reflects. The full XML is different: in libvirt 11.3, unlike 9.0, virDomainGetXMLDesc waits
up to 30 s while any client's call is waiting for QEMU. This module therefore reads the XML only
when QEMU is idle and otherwise uses a cached copy, so that a hung QEMU never blocks the observation
of any domain.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

import libvirt
import structlog
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.libvirt.connection.errors import (
    RETRY_AFTER_SECONDS,
    is_connection_lost,
    is_no_domain,
    is_no_metadata,
    is_wrong_state,
)
from blixard.hypervisor.libvirt.xml.domain import Definition, read_definition
from blixard.hypervisor.libvirt.xml.metadata import (
    NAMESPACE,
    REVERT_NAMESPACE,
    DomainMark,
    parse_mark,
    parse_number,
)
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.errors import BlixardError, Code

BUSY_SECONDS = 1.0
"""A healthy QEMU responds within milliseconds. After this time it is treated as hung."""

_POLL_SECONDS = 0.02
_INACTIVE = libvirt.VIR_DOMAIN_XML_INACTIVE

# libvirt blocks most other calls on a domain while it writes the guest's memory. These are the
# pause reasons during such a write. The reason "migration" is omitted, because libvirt also reports
# it for a guest that was restored and left paused.
_WRITING_MEMORY = {
    libvirt.VIR_DOMAIN_PAUSED_SAVE,
    libvirt.VIR_DOMAIN_PAUSED_DUMP,
    libvirt.VIR_DOMAIN_PAUSED_SNAPSHOT,
}

_log = structlog.get_logger(__name__)


def query_mark(domain: Any, *, live: bool = False) -> DomainMark | None:
    """Return the mark of the persistent or live definition; None if there is no mark.

    A guest that was undefined while running has no persistent definition, so the mark of its live
    definition is returned regardless of `live`.
    """
    attributes = _read_metadata(domain, NAMESPACE, live=live)
    return None if attributes is None else parse_mark(attributes)


def recorded_revert(domain: Any) -> int:
    """Return the request number of a pending snapshot revert, from the domain's metadata; or 0."""
    attributes = _read_metadata(domain, REVERT_NAMESPACE, live=False)
    return 0 if attributes is None else parse_number(attributes.get("order", ""))


def _read_metadata(domain: Any, namespace: str, *, live: bool) -> Mapping[str, str] | None:
    """Return the attributes of one of Blixard's metadata elements, or None."""
    persistent, running = libvirt.VIR_DOMAIN_AFFECT_CONFIG, libvirt.VIR_DOMAIN_AFFECT_LIVE
    for flags in (running,) if live else (persistent, running):
        try:
            text = domain.metadata(libvirt.VIR_DOMAIN_METADATA_ELEMENT, namespace, flags)
        except libvirt.libvirtError as error:
            if is_no_metadata(error):
                return None
            if not is_wrong_state(error):  # the domain is off, or has no persistent definition
                raise
        else:
            return from_xml(text).attrib
    return None


def is_qemu_busy(domain: Any) -> bool:
    """Return whether a call that needs the domain's QEMU would have to wait.

    If another call is using QEMU, this function waits up to BUSY_SECONDS for that call to end. It
    polls, because libvirt has no event for the end of a call.
    """
    state, reason = domain.state()
    if state == libvirt.VIR_DOMAIN_PAUSED and reason in _WRITING_MEMORY:
        return True
    deadline = time.monotonic() + BUSY_SECONDS
    while True:
        try:
            control, _, milliseconds = domain.controlInfo()
        except libvirt.libvirtError as error:
            if is_wrong_state(error):
                return False  # the domain is off
            raise
        if control == libvirt.VIR_DOMAIN_CONTROL_OK:
            return False
        if milliseconds >= BUSY_SECONDS * 1000 or time.monotonic() >= deadline:
            return True
        time.sleep(_POLL_SECONDS)


def definition_xml(domain: Any, *, live: bool = False) -> str:
    """Return the persistent or live definition.

    Raises UNAVAILABLE if libvirt would wait for the guest.
    """
    if is_qemu_busy(domain):
        raise BlixardError(
            Code.UNAVAILABLE,
            f"cannot read the definition of domain {domain.name()} while its QEMU process is "
            "unresponsive",
            retry_after=RETRY_AFTER_SECONDS,
        )
    xml: str = domain.XMLDesc(0 if live else _INACTIVE)
    return xml


class DefinitionCache:
    """Reads and caches the definitions of managed domains. Used by several threads.

    :param accelerator: the accelerator that new definitions are written for.
    """

    def __init__(self, accelerator: Accelerator) -> None:
        self._accelerator = accelerator
        self._cache: dict[tuple[str, bool], Definition] = {}

    def has_other_accelerator(self, definition: Definition) -> bool:
        """Return whether the definition was written while the node had another accelerator."""
        return definition.accelerator not in {None, self._accelerator}

    def read(self, domain: Any, *, live: bool) -> Definition | None:
        """Return the persistent or live definition; None if it has no mark.

        If the XML cannot be read now, return the cached definition, updated with the values that
        libvirt reports without waiting.
        """
        try:
            if not is_qemu_busy(domain):
                definition = read_definition(domain.XMLDesc(0 if live else _INACTIVE))
                if definition is not None:
                    self._cache[definition.uuid, live] = definition
                return definition
        except libvirt.libvirtError as error:
            if is_no_domain(error) or is_connection_lost(error):
                raise
            _log.info("cannot read the definition of domain %s: %s", domain.name(), error)
        return self._read_cached(domain, live=live)

    def tap_devices(self, uuid: str) -> tuple[str, ...]:
        """Return the tap devices in the live definition that was read last."""
        live = self._cache.get((uuid, True))
        return () if live is None else live.tap_devices

    def forget(self, uuid: str) -> None:
        """Drop the cached definitions of a removed domain."""
        for live in (False, True):
            self._cache.pop((uuid, live), None)

    def _read_cached(self, domain: Any, *, live: bool) -> Definition | None:
        mark = query_mark(domain, live=live)
        if mark is None:
            return None
        uuid = domain.UUIDString()
        cached = self._cache.get((uuid, live))
        cached = cached or Definition(uuid=uuid, name="", revision=0, nics=())
        _, max_kib, memory_kib, vcpus, _ = domain.info()
        return replace(
            cached,
            name=domain.name(),
            revision=mark.revision,
            boot_revision=mark.boot_revision,
            platform=mark.platform,
            cpu_model=mark.cpu_model,
            addresses=mark.addresses,
            reverting=recorded_revert(domain),
            vcpus=vcpus,
            memory_kib=memory_kib,
            max_memory_kib=max_kib,
            layout=None,  # The cached layout may belong to an older revision.
        )
