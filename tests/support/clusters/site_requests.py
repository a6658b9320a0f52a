"""A request for each method that reads or plans, which fits the state of `large_site`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from blixard.model.base import Value
from blixard.schema.methods import METHODS, Effect, Method
from tests.support.clusters.large_site import GROUP, IMAGE, IMAGE_SHA256, NETWORK, POOL, SCHEDULE

VM = "vm-00000"
"""A VM on the node n1 and on the shared pool."""

SCRAPE = "metrics"
"""The name of a scrape of ``/metrics`` among the names of methods."""

_NEW_VM = {
    "name": "new",
    "image": IMAGE,
    "pool": POOL,
    "ha": "restart",
    "nics": [{"network": NETWORK}],
    "security_groups": [GROUP],
}
_FIELDS: dict[str, dict[str, Any]] = {
    "CreateToken": {"id": "ab" * 6, "name": "new", "role": "viewer", "secret_sha256": "ab" * 32},
    "ApplyVm": {"spec": _NEW_VM, "state": "started"},
    "MigrateVm": {"vm_name": VM},
    "GetVmStatus": {"name": VM},
    "WaitVm": {"name": VM, "conditions": ["running"]},
    "ListVmSnapshots": {"name": VM},
    "ListVmEvents": {"name": VM},
    "ListAuditEvents": {"limit": 1000},
    "ListAllowedActions": {"name": VM},
    "ListRecoveryPoints": {"name": VM},
    "GetUsage": {"vm_name": VM},
    "CreateVmSnapshot": {"name": VM, "snapshot": "before"},
    "GetVmImage": {"name": "tiny", "version": "1"},
    "ApplyVmImage": {"name": "tiny", "version": "1", "sha256": IMAGE_SHA256},
    "WatchImageTransfers": {"name": "tiny", "version": "1", "until_done": True},
    "RecoverVm": {"name": "vm-00002"},
    "CheckPolicy": {"text": "forbid (principal, action, resource) when { false };"},
    "SetDeviceClass": {"spec": {"name": "gpu", "ids": ["10de:1eb8"]}},
    "ApplyVolume": {"name": "data", "size_mib": 1024, "pool": POOL},
    "RemoveMember": {"name": "n3", "data_lost": True},
    "SetMemberRole": {"name": "n3", "role": "learner"},
    "AcquireMaintenanceLock": {"owner": "alice"},
    "ReleaseMaintenanceLock": {"owner": "alice"},
    "SetHaArmed": {"disarm": True},
    "DrainNode": {"name": "n2"},
    "ReturnVms": {"name": "n3"},
    "GetTenantQuota": {"tenant": "default"},
    "GetTenant": {"tenant": "default"},
    "GetBackupSchedule": {"name": SCHEDULE},
    "SetBackupSchedule": {"spec": {"name": SCHEDULE, "paused": True}, "update_mask": ["paused"]},
    "GetPool": {"name": POOL},
    "SetPool": {"spec": {"name": POOL, "tenant": "default"}, "update_mask": ["tenant"]},
    "DeletePool": {"name": POOL},
    "GetNetwork": {"name": NETWORK},
    "SetNetwork": {"spec": {"name": NETWORK, "tenant": "default"}, "update_mask": ["tenant"]},
    "DeleteNetwork": {"name": NETWORK},
    "GetSecurityGroup": {"name": GROUP},
    "SetSecurityGroup": {"spec": {"name": GROUP, "description": "Web servers"}},
    "DeleteSecurityGroup": {"name": GROUP},
}
"""The fields of each request that needs any."""

REFUSED = frozenset({"DeletePool", "DeleteNetwork", "DeleteSecurityGroup", "RecoverVm"})
"""The methods that a healthy site refuses: its VMs use the resource, and no host is off."""

_OMITTED = {
    "only nodes call it": "GetPowerProgress ProbeMigration MeasureVm GetHardwareIds GetLocalUsage "
    "MeasureLocalDisks "
    "GetRecentUsage ListLocalUsage GetNodeObservations CheckPoolPath CheckCephPool ReadState",
    "reads the host's files or listeners": "ReadVmConsole GetVmImageUpload ExportVmImage ExportVm "
    "ImportVm ListForeignDomains AdoptVm GetMemberCertificate "
    "GetTransportStatus ListUnusedData "
    "AdoptUnusedData DeleteUnusedData",
    "reads a backup store": "ListVmBackups RestoreVm RestoreVmDisk DrillVmBackup BrowseVmBackup "
    "PruneBackupSchedule SetOffsiteCopy",
    "concerns one record that the site lacks": "UndeleteVm PurgeDeletedVm CancelLiveCopy GetVolume "
    "RecreateVmDisk DeleteVmSnapshot RevertVmSnapshot WaitVmSnapshot GetOperation FollowOperation "
    "RebuildVm AcceptEmptyPool "
    "SetNodeBmc SetNotificationTarget DeleteNotificationTarget DeleteDeviceClass GetDeviceClass",
}
"""The methods that have no request, by the reason."""


def site_requests() -> Iterator[tuple[Method, Value]]:
    """Yield each method with its request. A new method is included unless it is omitted above."""
    omitted = " ".join(_OMITTED.values()).split()
    for method in METHODS:
        dry_run = {"dry_run": True} if "dry_run" in method.request.__struct_fields__ else {}
        if (dry_run or method.effect is Effect.READ) and method.name not in omitted:
            yield method, msgspec.convert(_FIELDS.get(method.name, {}) | dry_run, method.request)
