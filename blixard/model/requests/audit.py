"""Requests and replies of AuditService."""

from __future__ import annotations

from blixard.model.audit import AuditChain, AuditEvent
from blixard.model.base import Value


class ListAuditEventsRequest(Value, frozen=True):
    """Filters; empty ones match all.

    `since_ms` and `until_ms` are Unix time in milliseconds. `vm` is a name that a VM has or had.
    `principal` is ``token:ci (operator)``, ``token:ci`` or ``ci``; `method` is ``Service/Method``
    or ``Method``; `result` is ``ok``, ``refused`` or the code of a refusal.

    With `from_index` only changes are listed, from that entry of the log on and in its order.
    Older records are not read, so this is the way to ask again and again for what is new.
    """

    since_ms: int = 0
    vm: str = ""
    until_ms: int = 0
    principal: str = ""
    tenant: str = ""
    method: str = ""
    result: str = ""
    from_index: int = 0


class ListAuditEventsReply(Value, frozen=True):
    """One item of the stream."""

    event: AuditEvent | None = None


class VerifyAuditRequest(Value, frozen=True):
    pass


class VerifyAuditReply(Value, frozen=True):
    """`whole`: no chain has a problem."""

    whole: bool = False
    chains: tuple[AuditChain, ...] = ()
