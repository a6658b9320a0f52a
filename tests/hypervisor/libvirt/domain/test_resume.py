"""Resuming a paused guest whose QEMU process dies at the same time."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import LibvirtHost, virsh

libvirt = pytest.importorskip("libvirt")
pytestmark = pytest.mark.libvirt


async def test_start_fails_and_the_next_start_boots_the_guest(
    libvirt_host: LibvirtHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend, domain = libvirt_host.backend, libvirt_host.domain()
    await backend.define(domain)
    await backend.start(domain.uuid)
    virsh("suspend", domain.uuid)
    resume = libvirt.virDomain.resume

    def kill_and_resume(guest: Any) -> None:
        os.kill(int(Path(f"/run/libvirt/qemu/{guest.name()}.pid").read_text()), signal.SIGKILL)
        while guest.state()[0] == libvirt.VIR_DOMAIN_PAUSED:
            time.sleep(0.05)
        resume(guest)

    monkeypatch.setattr(libvirt.virDomain, "resume", kill_and_resume)
    with pytest.raises(BlixardError, match="exited while") as caught:
        await backend.start(domain.uuid)
    assert caught.value.code is Code.UNAVAILABLE
    await backend.start(domain.uuid)
    observed = await backend.observe(domain.uuid)
    assert observed is not None and observed.state is DomainState.RUNNING
