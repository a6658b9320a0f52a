"""Waits in a simulated thread for a condition that must come true."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from blixard.model.errors import BlixardError
from tests.support.simulation import threads
from tests.system.sim.cluster.world import World

PATIENCE_SECONDS = 700
"""The product waits up to ten minutes for a host, or before it removes staged files."""


class ViolationError(Exception):
    """Its arguments are those of `World.fail`."""


def eventually(
    world: World, rule: str, pending: Callable[[], Iterator[str]], seconds: float = PATIENCE_SECONDS
) -> None:
    """Wait until `pending` yields nothing. A refused request also counts as pending."""
    began_at = world.elapsed
    while True:
        try:
            found = list(pending())
        except BlixardError as error:
            found = [f"refused: {error}"]
        if not found:
            return
        if (waited := world.elapsed - began_at) > seconds:
            raise ViolationError(rule, "; ".join(found))
        threads.sleep(0.5 + waited / 5)
