"""Compares a new VM with the CPU level and the memory that its image's metadata asks for. Pure."""

from __future__ import annotations

import re

from blixard.model.errors import BlixardError, Code
from blixard.model.image import CPU_LEVEL_KEY, MIN_MEMORY_KEY
from blixard.model.platform import Platform
from blixard.model.replicated.records import ImageRecord, NodeRecord
from blixard.model.vm import VmSpec
from blixard.scheduler.placement.guest_cpu import guest_cpu_on

_V2 = frozenset({"cx16", "lahf_lm", "pni", "popcnt", "sse4.1", "sse4.2", "ssse3"})
_V3 = _V2 | {"abm", "avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "movbe", "xsave"}
_FEATURES = {"x86-64-v2": _V2, "x86-64-v3": _V3}
"""The microarchitecture levels of the x86-64 psABI, with libvirt's names for the features."""

_BELOW_V2 = "486|athlon|Conroe|core2?duo|kvm|n270|Opteron_G[123]|Penryn|pentium|phenom|qemu"
_BELOW_V3 = f"{_BELOW_V2}|Denverton|IvyBridge|Nehalem|Opteron|SandyBridge|Snowridge|Westmere"
_MODELS_BELOW = {"x86-64-v2": re.compile(_BELOW_V2), "x86-64-v3": re.compile(_BELOW_V3)}
"""Prefixes of QEMU's older CPU models. Nodes report the names of models, but not their features."""


def check_cpu_level(
    image: ImageRecord, spec: VmSpec, platform: Platform | None, node: NodeRecord
) -> None:
    """Raise FAILED_PRECONDITION if the image cannot boot on the CPU that the VM would get."""
    level = image.metadata.get(CPU_LEVEL_KEY, "")
    if level not in _FEATURES:
        return
    baseline = None if spec.cpu_model else guest_cpu_on(platform, node)
    if node.cpu and (missing := _FEATURES[level].difference(node.cpu.features)):
        problem = f"node {node.name} lacks {', '.join(sorted(missing))}: use another node or image"
    elif baseline and (missing := _FEATURES[level].difference(baseline.features)):
        problem = (
            f"the cluster's CPU baseline lacks {', '.join(sorted(missing))}: set the VM's CPU "
            "model to host, or to a newer model from 'blixard cluster platform --cpu-models'"
        )
    elif _MODELS_BELOW[level].match(spec.cpu_model):
        problem = f"CPU model {spec.cpu_model} is older: choose a newer model, or host"
    else:
        return
    message = f"image {image.key} needs an {level} CPU, and {problem}"
    raise BlixardError(Code.FAILED_PRECONDITION, message, field="spec.image")


def minimum_memory_mib(image: ImageRecord) -> int:
    """Return the least memory that the image asks for, or 0 if it has no valid value."""
    text = image.metadata.get(MIN_MEMORY_KEY, "")
    return int(text) if re.fullmatch("[0-9]{1,9}", text) else 0


def requirement_warnings(image: ImageRecord, spec: VmSpec) -> tuple[str, ...]:
    """Warn about too little memory, and about requirements that cannot be checked."""
    warnings = []
    level, minimum = image.metadata.get(CPU_LEVEL_KEY), minimum_memory_mib(image)
    if level and level not in _FEATURES:
        levels = " or ".join(_FEATURES)
        warnings.append(f"{CPU_LEVEL_KEY} of image {image.key} is ignored: use {levels}")
    if not minimum and image.metadata.get(MIN_MEMORY_KEY, "").strip("0"):
        warnings.append(f"{MIN_MEMORY_KEY} of image {image.key} is ignored: use a number of MiB")
    elif spec.memory_mib < minimum:
        warnings.append(
            f"image {image.key} asks for at least {minimum} MiB of memory, and the VM has "
            f"{spec.memory_mib} MiB: add memory if the guest fails to boot or to install packages"
        )
    return tuple(warnings)
