"""The feature level of clones that are placed like new VMs."""

from __future__ import annotations

CLONE_PLACEMENT_LEVEL = 21
"""From this level on, a clone can have a `clone_target`."""
