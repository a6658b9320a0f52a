"""The guest of a drill stays isolated if libvirt is too old to override a NIC's backend."""

from __future__ import annotations

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.contract.backend import Accelerator, Nic
from blixard.hypervisor.libvirt import domain_calls
from blixard.hypervisor.libvirt.xml.isolated_nics import OVERRIDE_LIBVIRT_VERSION
from tests.hypervisor.values import example_domain

MAC = "52:54:00:00:00:07"


@pytest.mark.parametrize("is_old", [True, False])
async def test_only_an_old_libvirt_unplugs_isolated_nics(
    monkeypatch: pytest.MonkeyPatch, is_old: bool
) -> None:
    monkeypatch.setattr(domain_calls, "prepare_storage", lambda *_: nullcontext())
    monkeypatch.setattr(domain_calls, "tpm_state", Mock())
    monkeypatch.setattr(domain_calls, "domain_xml", domain_xml := Mock(return_value="<domain/>"))
    client = AsyncMock()
    client.libvirt_version.return_value = OVERRIDE_LIBVIRT_VERSION - is_old
    calls = domain_calls.DomainCalls(
        client, Mock(), Mock(), AsyncMock(), Mock(), Accelerator.TCG, Mock()
    )
    await calls.define_unlocked(example_domain(nics=(Nic(mac=MAC, isolated_mac=MAC),)))
    assert domain_xml.call_args.args[0].links_down is is_old
