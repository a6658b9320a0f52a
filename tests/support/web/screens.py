"""The route of every screen, for a cluster that `sample_data` has filled."""

from __future__ import annotations

ROUTES = (
    "/",
    "/vms",
    "/hosts",
    "/hosts/n1",
    "/hosts/n1/vms",
    "/hosts/n1/network",
    "/hosts/n1/images",
    "/ha",
    "/images",
    "/images/debian/13",
    "/volumes",
    "/backups",
    "/backups/schedules",
    "/backups/stores",
    "/operations",
    "/access/tokens",
    "/access/quotas",
    "/access/policies",
    "/audit",
)
