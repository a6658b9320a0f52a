"""The flags and parameters with which libvirt is asked for native TLS."""

from __future__ import annotations

import libvirt
import pytest

from blixard.hypervisor.contract.migration import NativeEndpoint
from blixard.hypervisor.host.migration_sockets import socket_paths
from blixard.hypervisor.libvirt.migration.live import data_path_options


@pytest.mark.parametrize("channels", [1, 4])
def test_native_tls_always_uses_multifd(channels: int) -> None:
    endpoint = NativeEndpoint(
        address="192.0.2.1", disks_port=7005, memory_port=7006, server_name="n2", channels=channels
    )
    parameters, flags = data_path_options(socket_paths("web1", "00000001"), endpoint)
    assert flags == libvirt.VIR_MIGRATE_TLS | libvirt.VIR_MIGRATE_PARALLEL
    assert parameters[libvirt.VIR_MIGRATE_PARAM_PARALLEL_CONNECTIONS] == channels
