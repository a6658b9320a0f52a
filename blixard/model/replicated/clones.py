"""The feature level of clones that are placed like new VMs."""

from __future__ import annotations
