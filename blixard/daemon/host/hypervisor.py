"""Builds the configured hypervisor backend."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from blixard.config.settings import Settings
from blixard.daemon.host.accelerator import find_accelerator
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.networks.table import NetworkTable
from blixard.hypervisor.networks.uplinks import UplinkMonitor
from blixard.model.errors import BlixardError, Code


async def make_backend(
    settings: Settings, *, owner: str, is_clock_trusted: Callable[[], bool] = lambda: True
) -> Backend:
    """Create the backend without opening it.

    :param owner: the label that marks this node's libvirt domains. Other domains on the host are
        not touched.
    :param is_clock_trusted: returns whether this host's clock is reliable enough to set the guests'
        clocks.
    :raises BlixardError: FAILED_PRECONDITION if the host lacks a prerequisite.
    """
    if settings.vm.backend == "fake":
        from blixard.hypervisor.fake import FakeBackend  # noqa: PLC0415 - not needed on real hosts
        from blixard.hypervisor.fake.devices import simulated_devices  # noqa: PLC0415 - likewise

        return FakeBackend(
            Path(settings.node.data_dir) / "fake",
            networks=configured_networks(settings),
            devices=simulated_devices(settings.vm.fake_devices),
            cores=settings.vm.fake_cores,
        )
    try:
        # Imported late: the libvirt bindings come from the host's packages, and the fake backend
        # must work without them.
        from blixard.hypervisor.libvirt.backend import LibvirtBackend  # noqa: PLC0415
    except ImportError as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the libvirt Python bindings are missing ({error}): install python3-libvirt",
        ) from error
    accelerator = await find_accelerator(settings)
    return LibvirtBackend(
        accelerator,
        owner=owner,
        uri=settings.vm.libvirt_uri,
        networks=configured_networks(settings),
        clock_trusted=is_clock_trusted,
        scratch_directory=Path(settings.bulk.scratch_dir) if settings.bulk.scratch_dir else None,
    )


def configured_networks(settings: Settings) -> NetworkTable:
    """Return the VM networks defined in the settings."""
    return NetworkTable(
        bridges={name: network.bridge for name, network in settings.networks.items()},
        nat_name=settings.vm.nat_network,
        nat_subnet=settings.vm.nat_subnet,
        uplinks=UplinkMonitor(
            Path(settings.node.data_dir) / "uplinks", settings.vm.isolated_bridges
        ),
        ignored_checks=frozenset(settings.node.ignored_checks),
    )
