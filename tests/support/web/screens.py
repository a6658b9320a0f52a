"""The route of every screen, for a cluster that `sample_data` has filled."""

from __future__ import annotations

ROUTES = (
    "/",
    "/vms",
    "/operations",
)
