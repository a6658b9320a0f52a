"""Rejects an update that is based on an outdated revision of its resource. Does no I/O.

The check runs on the state from which a command is built. The command carries the revision of that
state, so a concurrent change causes a conflict, and the next attempt repeats the check.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.state.cluster import ClusterState

REVISIONS_LEVEL = 19
"""Feature level from which every node checks the `expect_revision` of a request."""

_RECORDS: Mapping[type, Callable[[ClusterState, str], Any]] = {
    r.ApplyVmRequest: lambda state, name: state.vm(name),
    r.UpdateVmRequest: lambda state, name: state.vm(name),
    r.SetBackupScheduleRequest: lambda state, name: state.schedules.get(name),
    r.SetNetworkRequest: lambda state, name: state.networks.get(name),
    r.SetPoolRequest: lambda state, name: state.pools.get(name),
    r.SetSecurityGroupRequest: lambda state, name: state.security_groups.get(name),
}


def check_revision(request: Any, state: ClusterState) -> None:
    """Raise CONFLICT if the request expects a revision that its resource does not have."""
    if type(request) not in _RECORDS or not request.expect_revision:
        return
    name = request.spec.name
    record = _RECORDS[type(request)](state, name)
    if record is None:
        message = f"{name} was deleted or renamed after it was read"
    elif record.revision != request.expect_revision:
        message = (
            f"{name} was changed after it was read (revision {record.revision}, expected "
            f"{request.expect_revision}): read it again, and repeat the change"
        )
    else:
        return
    raise BlixardError(Code.CONFLICT, message, field="expect_revision")
