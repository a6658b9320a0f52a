"""Defines the commands that change cluster networks."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.network import NetworkSpec


class PutNetwork(Value, frozen=True, tag="put_network"):
    """Creates a network, or changes a network that is at `expect_revision` (0 for a new one)."""

    spec: NetworkSpec
    expect_revision: int = 0


class DropNetwork(Value, frozen=True, tag="drop_network"):
    """Deletes a network. Rejected while a VM has an interface on the network."""

    name: str
