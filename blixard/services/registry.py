"""Collects the RPC declarations of all subpackages, and finds a call's handler and validation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from blixard.model.base import Value
from blixard.model.syntax.rule import check_fields
from blixard.schema.methods import METHODS
from blixard.services.access import rpcs as access
from blixard.services.audit import rpcs as audit
from blixard.services.backup import rpcs as backup
from blixard.services.backup.drill import DrillService
from blixard.services.backup.restore import RestoreService
from blixard.services.backup.restore_volume import VolumeRestoreService
from blixard.services.base.rpc import BoundHandler, Handler, Rpc
from blixard.services.capacity_warnings import with_capacity_warnings
from blixard.services.cluster import rpcs as cluster
from blixard.services.cluster.resync import ResyncService
from blixard.services.cluster.service import ClusterService
from blixard.services.devices import rpcs as devices
from blixard.services.guest import rpcs as guest
from blixard.services.ha import rpcs as ha
from blixard.services.images import rpcs as images
from blixard.services.images.imports import ImageImportService
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.images.service import ImageService
from blixard.services.importing import rpcs as importing
from blixard.services.migration import rpcs as migration
from blixard.services.network import rpcs as network
from blixard.services.notifications import rpcs as notifications
from blixard.services.playbook import rpcs as playbook
from blixard.services.pools import rpcs as pools
from blixard.services.problems import rpcs as problems
from blixard.services.problems.service import ProblemService
from blixard.services.problems.support_archive import Route, SupportArchiveService
from blixard.services.replication import rpcs as replication
from blixard.services.security_groups import rpcs as security_groups
from blixard.services.tenant_warnings import with_tenant_warnings
from blixard.services.tenants import rpcs as tenants
from blixard.services.unused import rpcs as unused
from blixard.services.usage import rpcs as usage
from blixard.services.usage.service import UsageService
from blixard.services.vm import rpcs as vm
from blixard.services.vm.service import VmService
from blixard.services.vm.user_data import UserDataService
from blixard.services.watch import rpcs as watch
from blixard.services.watch.service import WatchService


def index(rpcs: Iterable[Rpc[Any]]) -> Mapping[type, Rpc[Any]]:
    """Index declarations by request type.

    :raises ValueError: unless each method has exactly one declaration.
    """
    rpcs = tuple(rpcs)
    declared = Counter(rpc.request for rpc in rpcs)
    expected = Counter(method.request for method in METHODS)
    if mismatched := (declared - expected) + (expected - declared):
        names = ", ".join(request.__name__ for request in mismatched)
        raise ValueError(f"{names}: needs one row in schema/methods.py and one Rpc declaration")
    return {rpc.request: rpc for rpc in rpcs}


_SUBJECTS = (
    access,
    tenants,
    audit,
    backup,
    cluster,
    devices,
    guest,
    ha,
    images,
    importing,
    migration,
    network,
    notifications,
    playbook,
    pools,
    unused,
    problems,
    replication,
    security_groups,
    usage,
    vm,
    watch,
)
RPCS = index(rpc for subject in _SUBJECTS for rpc in subject.RPCS)
REQUEST_RULES = {request: rpc.fields for request, rpc in RPCS.items() if rpc.fields}
"""The field rules of each request type that has any."""


def build_handlers(
    readiness: Callable[[], str],
    import_tracker: ImportTracker,
    problem_service: ProblemService,
    route: Route,
) -> Mapping[str, Handler[Any]]:
    """Create one node's services, and return the handlers, indexed by method key."""
    services = {
        VmService: VmService(import_tracker),
        ImageService: ImageService(import_tracker),
        ImageImportService: ImageImportService(import_tracker),
        RestoreService: RestoreService(import_tracker),
        VolumeRestoreService: VolumeRestoreService(import_tracker),
        DrillService: DrillService(import_tracker),
        ClusterService: ClusterService(readiness),
        ResyncService: ResyncService(),
        ProblemService: problem_service,
        SupportArchiveService: SupportArchiveService(route),
        WatchService: WatchService(),
        UsageService: UsageService(),
        UserDataService: UserDataService(),
    }
    handlers = {}
    for method in METHODS:
        handler = RPCS[method.request].handler
        if isinstance(handler, BoundHandler):
            handler = handler.select(services[handler.service])
        handlers[method.key] = with_capacity_warnings(
            method.key, with_tenant_warnings(method.key, handler)
        )
    return handlers


def validate_request(request: Value) -> None:
    """Validate a request's syntax, without the state.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if (rpc := RPCS.get(type(request))) is not None:
        check_fields(request, rpc.fields)
        if rpc.check is not None:
            rpc.check(request)
