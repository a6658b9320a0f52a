"""Every fault by name."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from types import ModuleType

from tests.system.faults import (
    calls,
    disks,
    downloads,
    floods,
    guests,
    image_peers,
    image_replicas,
    imports,
    network_paths,
    processes,
    snapshots,
    tickets,
    transport_failures,
    unauthorized_access,
    volumes,
)

Fault = Callable[[], str]
"""Does its harm and returns what was answered. :raises Harm: where that is wrong."""


def _named(modules: Iterable[ModuleType]) -> dict[str, Fault]:
    return {
        fault.__name__.replace("_", "-"): fault for module in modules for fault in module.FAULTS
    }


TRANSPORTS = _named((transport_failures, unauthorized_access, network_paths, floods))
IMAGES = _named((tickets, image_replicas, image_peers))
"""Those of images on their way between nodes."""
FAULTS: dict[str, Fault] = (
    _named((calls, imports, downloads, disks, processes, guests, snapshots, volumes))
    | TRANSPORTS
    | IMAGES
)
GROUPS = {"transports": tuple(TRANSPORTS), "images": tuple(IMAGES)}
"""Names for several of them."""


def chosen(names: Iterable[str]) -> list[str]:
    """Faults by their names and those of groups; all where there are none.

    :raises KeyError: for a name that nothing has.
    """
    found = [one for name in names for one in GROUPS.get(name, (name,))]
    if unknown := [name for name in found if name not in FAULTS]:
        raise KeyError(", ".join(unknown))
    return found or list(FAULTS)


def summary(name: str) -> str:
    """What a fault is, in words."""
    return (FAULTS[name].__doc__ or "").strip()
