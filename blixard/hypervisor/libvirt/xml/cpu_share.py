"""Writes a guest's CPU weight and CPU limit in domain XML. No I/O.

Source: https://libvirt.org/formatdomain.html#cpu-tuning
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.cpu import CpuShare
from blixard.model.cpu import DEFAULT_WEIGHT

PERIOD_MICROSECONDS = 100_000
NO_QUOTA = -1
_DEFAULT_SHARES_V1 = 1024


def add_cpu_share(root: Element, share: CpuShare, *, is_cgroup_v1: bool) -> None:
    """Add the weight and the limit to a definition. Add nothing for the defaults."""
    if share == CpuShare():
        return
    tuning = SubElement(root, "cputune")
    if share.weight:
        SubElement(tuning, "shares").text = str(_shares(share.weight, is_cgroup_v1=is_cgroup_v1))
    if share.limit:
        SubElement(tuning, "global_period").text = str(PERIOD_MICROSECONDS)
        SubElement(tuning, "global_quota").text = str(_quota(share))


def remove_weight(root: Element) -> None:
    """Remove the weight, whose scale depends on the host's cgroup version."""
    for tuning in root.iterfind("cputune"):
        tuning[:] = [setting for setting in tuning if setting.tag != "shares"]


def changed_parameters(root: Element, share: CpuShare, *, is_cgroup_v1: bool) -> dict[str, int]:
    """Return the parameters of virDomainSetSchedulerParameters that give a guest `share`."""
    parameters = {}
    default = _shares(DEFAULT_WEIGHT, is_cgroup_v1=is_cgroup_v1)
    shares = _shares(share.weight or DEFAULT_WEIGHT, is_cgroup_v1=is_cgroup_v1)
    if shares != int(root.findtext("cputune/shares", default)):
        parameters["cpu_shares"] = shares
    # The vCPUs' own quotas go first, because cgroup v1 refuses a quota below that of a child.
    if read_quota(root, "quota") != NO_QUOTA:
        parameters["vcpu_quota"] = NO_QUOTA
    if read_quota(root, "global_quota") != _quota(share):
        parameters |= {"global_period": PERIOD_MICROSECONDS, "global_quota": _quota(share)}
    return parameters


def read_quota(root: Element, tag: str) -> int:
    """Return a quota in microseconds for each period, or `NO_QUOTA`."""
    quota = int(root.findtext(f"cputune/{tag}", 0))
    return quota if quota > 0 else NO_QUOTA


def _shares(weight: int, *, is_cgroup_v1: bool) -> int:
    """libvirt passes the number to the kernel unchanged, although the two scales differ."""
    return weight * _DEFAULT_SHARES_V1 // DEFAULT_WEIGHT if is_cgroup_v1 else weight


def _quota(share: CpuShare) -> int:
    return round(share.limit * PERIOD_MICROSECONDS) or NO_QUOTA
