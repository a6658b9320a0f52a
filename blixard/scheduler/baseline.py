"""The machine type and the CPU that several hosts have in common. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from blixard.model.host_cpu import HostCpu
from blixard.model.platform import GuestCpu

_LOST_BY_UPDATES = frozenset({"hle", "rtm", "tsx-ctrl", "taa-no", "mpx"})
"""Features that hosts have lost by updates: TSX by microcode, MPX by Linux 5.6. A guest that was
started with one could not go to a host that was updated earlier."""

_NESTED_VIRTUALIZATION = frozenset(
    {
        *("vmx", "svm"),
        # What AMD's SVM can do (CPUID 0x8000000A); Intel's `vmx-*` are never listed for a host.
        *("npt", "lbrv", "svm-lock", "nrip-save", "tsc-scale", "vmcb-clean", "flushbyasid"),
        *("decodeassists", "pause-filter", "pfthreshold", "avic", "v-vmsave-vmload", "vgif"),
        *("x2avic", "vnmi", "svme-addr-chk"),
    }
)
"""Live migration can crash a guest that runs a hypervisor of its own, and libvirt does not check
that the target has the same virtualization features."""

TAKEN_AWAY = _LOST_BY_UPDATES | _NESTED_VIRTUALIZATION
"""Features that a new platform does not have, even if all hosts do."""

_MACHINE = re.compile(r"pc-q35-([0-9]+)\.([0-9]+)")


def machine_version(machine: str) -> tuple[int, int]:
    """The version in a machine type of QEMU's own; (0, 0) for a distribution's, or another kind."""
    found = _MACHINE.fullmatch(machine)
    return (0, 0) if found is None else (int(found[1]), int(found[2]))


def common_machine(hosts: Iterable[Iterable[str]]) -> str:
    """The newest machine type that all hosts have; '' where there is none."""
    first, *others = (frozenset(machines) for machines in hosts)
    newest = max(first.intersection(*others), key=machine_version, default="")
    return newest if machine_version(newest) > (0, 0) else ""


def common_cpu(accelerator: str, hosts: Sequence[HostCpu]) -> GuestCpu | None:
    """The CPU with the most features that guests can have on each of the hosts, which are of one
    vendor. None where their libvirts know no common model.

    It is described by the model of one of the hosts: the one that takes the fewest words. So a
    guest takes its CPU for what most of it is, and chooses its workarounds by that.
    """
    common = frozenset(hosts[0].features).intersection(*(host.features for host in hosts))
    common -= TAKEN_AWAY
    known = frozenset(hosts[0].models).intersection(*(host.models for host in hosts))
    described = [
        _described([host for host in hosts if host.model == model], common)
        for model in {host.model for host in hosts} & known
    ]
    if not described:
        return None
    fewest = min(described, key=lambda cpu: (len(cpu.added) + len(cpu.missing), cpu.model))
    return replace(
        fewest,
        accelerator=accelerator,
        features=tuple(sorted(common)),
        address_bits=min(host.address_bits for host in hosts),
    )


def _described(hosts: Sequence[HostCpu], wanted: frozenset[str]) -> GuestCpu:
    """How the wanted features differ from the model that these hosts have.

    What a model has follows from how a host differs from it. Where two versions of libvirt do not
    agree on that, it is said.
    """
    first, *others = (
        frozenset(host.features) - frozenset(host.added) | frozenset(host.missing) for host in hosts
    )
    return GuestCpu(
        vendor=hosts[0].vendor,
        model=hosts[0].model,
        added=tuple(sorted(wanted - first.intersection(*others))),
        missing=tuple(sorted(first.union(*others) - wanted)),
    )
