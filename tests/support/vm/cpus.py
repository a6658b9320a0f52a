"""CPUs of real hosts as libvirt describes them. cpus.json names the source of each.

The entries from libvirt's test data are QEMU's reports of KVM hosts, rendered with libvirt 9.0.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from blixard.model.host_cpu import HostCpu

_RECORDED: dict[str, dict[str, str]] = json.loads(Path(__file__).with_name("cpus.json").read_text())
MODELS = tuple(_RECORDED["debian12"]["models"].split())


def cpu(name: str) -> HostCpu:
    """Return a recorded CPU. If it has no recorded models, use the models of Debian 12."""
    recorded = _RECORDED[name]
    lists: dict[str, Any] = {
        field: tuple(recorded.get(field, "").split())
        for field in ("features", "added", "missing", "models")
    }
    lists["models"] = lists["models"] or MODELS
    return HostCpu(vendor=recorded["vendor"], model=recorded["model"], **lists)


def machines(name: str) -> tuple[str, ...]:
    """Return the versioned QEMU machine types recorded for a host."""
    return tuple(_RECORDED[name]["machines"].split())
