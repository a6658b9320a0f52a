"""The catalogue of all faults."""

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
"""Injects a fault and describes the response. Raises CheckFailed if the response is wrong."""


def _by_name(modules: Iterable[ModuleType]) -> dict[str, Fault]:
    return {
        fault.__name__.replace("_", "-"): fault for module in modules for fault in module.FAULTS
    }


TRANSPORTS = _by_name((transport_failures, unauthorized_access, network_paths, floods))
IMAGES = _by_name((tickets, image_replicas, image_peers))
"""Faults in image transfers between nodes."""
FAULTS: dict[str, Fault] = (
    _by_name((calls, imports, downloads, disks, processes, guests, snapshots, volumes))
    | TRANSPORTS
    | IMAGES
)
GROUPS = {"transports": tuple(TRANSPORTS), "images": tuple(IMAGES)}
"""Names that select several faults."""


def select_faults(names: Iterable[str]) -> list[str]:
    """Expand fault and group names to fault names. An empty list selects all faults.

    :raises KeyError: for an unknown name.
    """
    found = [group for name in names for group in GROUPS.get(name, (name,))]
    if unknown := [name for name in found if name not in FAULTS]:
        raise KeyError(", ".join(unknown))
    return found or list(FAULTS)


def summary(name: str) -> str:
    """Return a fault's description."""
    return (FAULTS[name].__doc__ or "").strip()
