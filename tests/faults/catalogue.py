"""Every fault by name."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from types import ModuleType

from tests.faults import (
    calls,
    copies,
    disks,
    fetches,
    floods,
    guests,
    imports,
    interrupted,
    paths,
    peers,
    processes,
    snapshots,
    tickets,
    trespass,
    volumes,
)

Fault = Callable[[], str]
"""Does its harm and returns what was answered. :raises Harm: where that is wrong."""


def _named(modules: Iterable[ModuleType]) -> dict[str, Fault]:
    return {
        fault.__name__.replace("_", "-"): fault for module in modules for fault in module.FAULTS
    }


TRANSPORTS = _named((interrupted, trespass, paths, floods))
IMAGES = _named((tickets, copies, peers))
"""Those of images on their way between nodes."""
FAULTS: dict[str, Fault] = (
    _named((calls, imports, fetches, disks, processes, guests, snapshots, volumes))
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
