"""The service group of each method, by which its transport is chosen."""

from __future__ import annotations

from collections.abc import Mapping

from blixard.model.transport import ServiceGroup
from blixard.schema.methods import Method

OF_SERVICE: Mapping[str, ServiceGroup] = {
    "VmService": ServiceGroup.VM_OPS,
    "VolumeService": ServiceGroup.VM_OPS,
    "VmImageService": ServiceGroup.VM_IMAGES,
    "ClusterService": ServiceGroup.STATUS,
    "NodeService": ServiceGroup.STATUS,
    "TokenService": ServiceGroup.STATUS,
    "PolicyService": ServiceGroup.STATUS,
    "QuotaService": ServiceGroup.STATUS,
    "BackupScheduleService": ServiceGroup.STATUS,
    "AuditService": ServiceGroup.MONITORING,
    "MemberService": ServiceGroup.RAFT,
    "OperationService": ServiceGroup.MIGRATION,
}

_OF_METHOD: Mapping[str, ServiceGroup] = {
    "ClusterService/HealthCheck": ServiceGroup.HEALTH,
    # These find a node for a VM.
    "VmService/CreateVm": ServiceGroup.SCHEDULING,
    "VmService/ApplyVm": ServiceGroup.SCHEDULING,
    "VmService/CloneVm": ServiceGroup.SCHEDULING,
    # These carry a VM from one host to another, with its disk.
    "VmService/MigrateVm": ServiceGroup.MIGRATION,
    "VmService/ExportVm": ServiceGroup.MIGRATION,
    "VmService/ImportVm": ServiceGroup.MIGRATION,
    "VmService/AdoptVm": ServiceGroup.MIGRATION,
    "VmService/DiscardForeignDomain": ServiceGroup.MIGRATION,
    "VmService/ListForeignDomains": ServiceGroup.MIGRATION,
}


def group_of(method: Method) -> ServiceGroup:
    """The group of a method: its own where it has one, else that of its service.

    A service that is not in the table is refused by whoever is asked, in words.
    """
    return _OF_METHOD.get(method.key) or OF_SERVICE.get(method.service, ServiceGroup.STATUS)
