"""Attaches the tap devices of managed guests to the bridges that their live definitions name."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

import libvirt
import structlog

from blixard.hypervisor.libvirt.connection.errors import is_no_domain, suppress_errors
from blixard.hypervisor.libvirt.definitions import definition_xml
from blixard.hypervisor.libvirt.domain.lookup import is_managed
from blixard.hypervisor.libvirt.xml.nics import interfaces
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.hypervisor.networks.taps import Tap, attach
from blixard.model.errors import BlixardError

_log = structlog.get_logger(__name__)


def reattach_taps(connect: Any, /, *, detached: Mapping[str, Tap], owner: str) -> dict[str, str]:
    """Implement `blixard.hypervisor.contract.backend.Backend.reattach_taps`. Blocking."""
    problems = {}
    for domain in connect.listAllDomains(libvirt.VIR_CONNECT_LIST_DOMAINS_ACTIVE):
        uuid = domain.UUIDString()
        # A guest whose QEMU does not respond is left to the next call.
        with suppress_errors(is_no_domain), suppress(BlixardError):
            if not is_managed(connect, uuid=uuid, owner=owner):
                continue
            for name, bridge in _bridge_ports(definition_xml(domain, live=True)):
                if name not in detached:
                    continue
                if problem := attach(detached[name], bridge):
                    problems[uuid] = problem
                else:
                    _log.info("attached a tap device", vm=domain.name(), tap=name, bridge=bridge)
    return problems


def _bridge_ports(xml: str) -> Iterator[tuple[str, str]]:
    """Yield the tap device and the bridge of each NIC whose link is up.

    A NIC whose link is down may be leaving a network that its VM must no longer use.
    """
    for nic in interfaces(from_xml(xml)).values():
        target, source = nic.find("target[@dev]"), nic.find("source[@bridge]")
        if target is not None and source is not None and nic.find("link[@state='down']") is None:
            yield target.attrib["dev"], source.attrib["bridge"]
