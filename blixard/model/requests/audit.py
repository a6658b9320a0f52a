"""Requests and replies of AuditService."""

from __future__ import annotations

from blixard.model.audit import AuditChain, AuditEvent
from blixard.model.base import Value


class ListAuditEventsRequest(Value, frozen=True):
    """Filters for audit records. An empty filter matches all records.

    `since_ms` and `until_ms` are Unix time in milliseconds. `vm` is a current or former VM name.
    `principal` is ``token:ci (operator)``, ``token:ci`` or ``ci``. `method` is ``Service/Method``
    or ``Method``, and also matches the records that have it among their `actions`. `result` is
    ``ok``, ``attempted``, ``refused`` or an error code.

    With `from_index`, denied calls are omitted, and the committed changes are listed in log order,
    starting at that Raft index. The node does not read older records, so `from_index` suits polling
    for new records.

    `limit` is the maximum number of records. 0 means 1000 with `newest_first`, and no limit
    otherwise.
    """

    since_ms: int = 0
    vm: str = ""
    until_ms: int = 0
    principal: str = ""
    tenant: str = ""
    method: str = ""
    result: str = ""
    from_index: int = 0
    newest_first: bool = False
    limit: int = 0


class ListAuditEventsReply(Value, frozen=True):
    """One item of the stream."""

    event: AuditEvent | None = None


class ListVmEventsRequest(Value, frozen=True):
    """Asks for a VM's newest changes below the log index `before_index`. `limit` 0 means 100."""

    name: str = ""
    limit: int = 0
    before_index: int = 0


class ListVmEventsReply(Value, frozen=True):
    """The VM's changes, newest first, without addresses, request IDs and hash chain fields."""

    events: tuple[AuditEvent, ...] = ()


class VerifyAuditRequest(Value, frozen=True):
    pass


class VerifyAuditReply(Value, frozen=True):
    """`whole` is true if all hash chains of the audit log are intact."""

    whole: bool = False
    chains: tuple[AuditChain, ...] = ()
