"""Computes the CPU baseline: the machine type and CPU that several hosts have in common. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from blixard.model.host_cpu import HostCpu
from blixard.model.platform import GuestCpu

_REMOVED_BY_UPDATES = frozenset({"hle", "rtm", "tsx-ctrl", "taa-no", "mpx", "pcommit"})
"""CPU features that a host loses when it is updated.

Microcode updates remove TSX, and Linux 5.6 removes MPX. QEMU 7 emulates PCOMMIT, and QEMU 10 does
not.

A guest started with such a feature could not migrate to a host that is already updated.
"""

_NESTED_VIRTUALIZATION = frozenset(
    {
        *("vmx", "svm"),
        # AMD SVM features (CPUID 0x8000000A); Intel's `vmx-*` are never listed for a host.
        *("npt", "lbrv", "svm-lock", "nrip-save", "tsc-scale", "vmcb-clean", "flushbyasid"),
        *("decodeassists", "pause-filter", "pfthreshold", "avic", "v-vmsave-vmload", "vgif"),
        *("x2avic", "vnmi", "svme-addr-chk"),
    }
)
"""Features for nested virtualization.

Live migration can crash a guest that runs a hypervisor of its own, and libvirt does not check that
the target has the same virtualization features.
"""

EXCLUDED_FEATURES = _REMOVED_BY_UPDATES | _NESTED_VIRTUALIZATION
"""Features that a new CPU baseline omits, even if all hosts have them."""

_IMPLIED_BY_QEMU = frozenset(
    {
        *("abm", "arat", "clflushopt", "f16c", "pclmuldq", "pku", "rdrand", "xsaveopt", "xsaves"),
        *("cx16", "lahf_lm", "movbe", "pdpe1gb", "popcnt", "rdtscp", "ss", "sse4a", "x2apic"),
        *("arch-capabilities", "ibrs-all", "mds-no", "rdctl-no", "skip-l1dfl-vmentry"),
    }
)
"""Features that some CPU model has in QEMU, but not in libvirt's definition of that model.

A guest gets such a feature on each host that has it, unless the baseline disables the feature.
libvirt refuses a name that it does not know, and every supported version knows these names.
"""

_MACHINE = re.compile(r"pc-q35-[a-z]*([0-9]+(?:\.[0-9]+)+)")


def machine_version(machine: str) -> tuple[int, ...]:
    """Return the version in a name such as pc-q35-7.2 or pc-q35-rhel9.6.0, or else (0, 0)."""
    match = _MACHINE.fullmatch(machine)
    return (0, 0) if match is None else tuple(map(int, match[1].split(".")))


def common_machine(hosts: Iterable[Iterable[str]]) -> str:
    """Return the newest machine type that all hosts have, or '' if there is none."""
    first, *others = (frozenset(machines) for machines in hosts)
    newest = max(sorted(first.intersection(*others)), key=machine_version, default="")
    return newest if machine_version(newest) > (0, 0) else ""


def common_cpu(accelerator: str, hosts: Sequence[HostCpu]) -> GuestCpu | None:
    """Return the most capable guest CPU that all hosts can provide.

    The hosts must have the same CPU vendor. Returns None if the hosts' libvirt versions have no CPU
    model in common. The result is based on the host CPU model that needs the fewest features added
    or removed. The guest's kernel then sees a model close to the real CPU, and selects the right
    workarounds for CPU bugs.
    """
    common = frozenset(hosts[0].features).intersection(*(host.features for host in hosts))
    common -= EXCLUDED_FEATURES
    known = frozenset(hosts[0].models).intersection(*(host.models for host in hosts))
    candidates = [
        _guest_cpu_for([host for host in hosts if host.model == model], common)
        for model in {host.model for host in hosts} & known
    ]
    if not candidates:
        return None
    closest = min(candidates, key=lambda cpu: (len(cpu.added) + len(cpu.missing), cpu.model))
    on_some_hosts = {feature for host in hosts for feature in host.features} - common
    return replace(
        closest,
        missing=tuple(sorted({*closest.missing, *on_some_hosts & _IMPLIED_BY_QEMU})),
        accelerator=accelerator,
        features=tuple(sorted(common)),
        address_bits=min(host.address_bits for host in hosts),
    )


def _guest_cpu_for(hosts: Sequence[HostCpu], features: frozenset[str]) -> GuestCpu:
    """Return a guest CPU that has exactly `features`, based on the CPU model of `hosts`.

    The result lists the features to add to the model and to remove from it. The model's own
    features are inferred from how each host differs from the model. If the hosts' libvirt versions
    disagree on whether the model has a feature, that feature is always added or removed explicitly.
    """
    first, *others = (
        frozenset(host.features) - frozenset(host.added) | frozenset(host.missing) for host in hosts
    )
    return GuestCpu(
        vendor=hosts[0].vendor,
        model=hosts[0].model,
        added=tuple(sorted(features - first.intersection(*others))),
        missing=tuple(sorted(first.union(*others) - features)),
    )
