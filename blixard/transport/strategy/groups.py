"""Maps each method to its service group, which determines the preferred transport."""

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
    # These methods place a VM on a node.
    "VmService/CreateVm": ServiceGroup.SCHEDULING,
    "VmService/ApplyVm": ServiceGroup.SCHEDULING,
    "VmService/CloneVm": ServiceGroup.SCHEDULING,
    # These methods transfer a VM and its disk from one host to another.
    "VmService/MigrateVm": ServiceGroup.MIGRATION,
    "VmService/ExportVm": ServiceGroup.MIGRATION,
    "VmService/ImportVm": ServiceGroup.MIGRATION,
    "VmService/AdoptVm": ServiceGroup.MIGRATION,
    "VmService/DiscardForeignDomain": ServiceGroup.MIGRATION,
    "VmService/ListForeignDomains": ServiceGroup.MIGRATION,
}


def group_of(method: Method) -> ServiceGroup:
    """Return a method's own group if it has one, or else the group of its service.

    An unlisted service defaults to STATUS, so that the receiving node can reject it with a message.
    """
    return _OF_METHOD.get(method.key) or OF_SERVICE.get(method.service, ServiceGroup.STATUS)
