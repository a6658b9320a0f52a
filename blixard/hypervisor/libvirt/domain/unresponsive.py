"""Detects a QEMU process that does not respond, without a call that would wait for it.

Every function blocks for up to CONFIRM_SECONDS and may raise libvirtError.
"""

from __future__ import annotations

import time
from typing import Any

import libvirt

from blixard.hypervisor.libvirt.connection.errors import (
    is_no_domain,
    is_wrong_state,
    suppress_errors,
)
from blixard.hypervisor.libvirt.domain.lookup import find_managed
from blixard.hypervisor.libvirt.domain.observe import qemu_pid_by_name
from blixard.hypervisor.libvirt.domain.process import is_stopped_by_signal

MONITOR_SECONDS = 10.0
"""QEMU is suspected of hanging once libvirt reports the domain as busy for this long."""
CONFIRM_SECONDS = 2.0
"""How long a suspected QEMU is polled. It counts as hung if every poll finds the domain busy.

`MONITOR_SECONDS` is not enough during a migration, because libvirt then reports the time since the
migration began, and not the time since the pending command was sent.
"""
_POLL_SECONDS = 0.02


def unresponsive_reason(domain: Any) -> str:
    """Return why a virDomain's QEMU does not respond; '' if it does, or if the domain is off."""
    pid = qemu_pid_by_name(domain.name(), domain.UUIDString())
    if pid is not None and is_stopped_by_signal(pid):
        return "its QEMU process is stopped (SIGSTOP)"
    deadline = time.monotonic() + CONFIRM_SECONDS
    while _busy_seconds(domain) >= MONITOR_SECONDS:
        if time.monotonic() >= deadline:
            return "its QEMU process does not respond"
        time.sleep(_POLL_SECONDS)
    return ""


def check(connect: Any, /, *, uuid: str, owner: str) -> str:
    """Return why the QEMU process of the domain with this UUID does not respond.

    Returns '' if QEMU responds, or if the domain is off, missing or not managed.
    """
    domain = find_managed(connect, uuid, owner)
    return "" if domain is None else unresponsive_reason(domain)


def _busy_seconds(domain: Any) -> float:
    """Return how long libvirt has been unable to take a command for the domain; 0 if it can."""
    with suppress_errors(is_wrong_state, is_no_domain):
        control, _, milliseconds = domain.controlInfo()
        if control != libvirt.VIR_DOMAIN_CONTROL_OK:
            return float(milliseconds) / 1000
    return 0.0
