"""Describes the machine types and the CPU that a host can provide to guests."""

from __future__ import annotations

from msgspec import UNSET, UnsetType

from blixard.model.base import Value


class HostCpu(Value, frozen=True):
    """The CPU that a node can provide to guests, in libvirt's terms.

    `features` are all features available to a guest. `model` is the closest named model. `added`
    are available features that the model lacks, and `missing` are features of the model that are
    unavailable. `models` are the model names that the node's libvirt knows. All lists are sorted.

    `signature` is the processor's family, model and stepping; '' under emulation. A guest sees this
    signature if the guest is configured with the host's CPU. `address_bits` is the physical address
    width, which limits guest memory; 0 if QEMU determines it.
    """

    vendor: str
    model: str
    features: tuple[str, ...]
    added: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    models: tuple[str, ...] = ()
    signature: str = ""
    address_bits: int = 0


class RunningCpu(Value, frozen=True):
    """How the CPU of a running guest differs from a reference CPU.

    The reference is the named CPU model in an observation, and the CPU baseline in a report.
    `address_bits` is 0 if the guest has the address width of the reference.
    """

    added: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    address_bits: int = 0


class HostOffer(Value, frozen=True):
    """The CPU and the versioned QEMU machine types (`machines`) that a host offers to guests.

    `cpu_models` are the named models for which the host has every feature, sorted. The field is
    UNSET before level 19.
    `missing_nic_models` are the values of `NicModel` that the host's QEMU was built without.
    `vhost_features` is the bit mask of the virtio features that the kernel's vhost-net supports;
    UNSET if the node does not use vhost-net, or before level 21.
    `host_uuid` is the UUID by which libvirt tells the hosts of a live migration apart.
    """

    machines: tuple[str, ...]
    cpu: HostCpu
    cpu_models: tuple[str, ...] | UnsetType = UNSET
    missing_nic_models: tuple[str, ...] | UnsetType = UNSET
    vhost_features: int | UnsetType = UNSET
    host_uuid: str | UnsetType = UNSET
