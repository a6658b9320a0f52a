"""Provides a hypervisor backend that runs no guests, for simulation and hosts without libvirt.

The backend implements the entire contract, except that nothing executes. Definitions and power
states are stored in files, so they survive a daemon restart as libvirt's do. The cloud-init seed is
a real ISO. An overlay is a placeholder file that describes the disk, not a qcow2 image.

Start reading at `blixard.hypervisor.fake.backend`. Tests inject failures through `Faults`.
"""

from blixard.hypervisor.fake.backend import FakeBackend
from blixard.hypervisor.fake.faults import Faults

__all__ = ["FakeBackend", "Faults"]
