"""The audit log's record: who did what, when, and what came of it."""

from __future__ import annotations

from blixard.model.base import Value

CHANGES, DENIED = "changes", "denied"
"""The two chains: what was committed, the same on every node; what one node refused."""

CALLER_MAX = 128
"""Longest name, in bytes, that a caller may give itself."""


class AuditEvent(Value, frozen=True):
    """One record of a chain. It never holds what could be secret: of VMs the fields' names alone.

    `sequence` counts from 1 within `chain`. `principal` is who the daemon knows the caller to
    be, `caller` what it calls itself. `method` is ``Service/Method``, or the command of a
    daemon. `fields` names what was changed. `code` is ``ok`` or why it was refused. `index` is
    the entry of the consensus log, 0 for a denied call. `count` is how often a denied call came
    within the time that one record stands for. `hash` covers the rest, with it `previous`, the
    hash of the record before. `tenant` is whose the resource is; empty in records of versions
    before 0.6.0, and where it is the cluster's. `address` is the caller's IP address, where the
    call came over the network and its caller is known.
    """

    chain: str = ""
    sequence: int = 0
    at_ms: int = 0
    principal: str = ""
    caller: str = ""
    method: str = ""
    resource: str = ""
    fields: tuple[str, ...] = ()
    code: str = ""
    request_id: str = ""
    node: str = ""
    index: int = 0
    count: int = 1
    previous: str = ""
    hash: str = ""
    tenant: str = ""
    address: str = ""


class AuditChain(Value, frozen=True):
    """What verifying a chain came to. `problem` names the first broken record; empty: whole.

    `sequence` and `hash` are the last good record's. `first_sequence` is the first record that
    was looked at: older ones were removed, or are in an archive.
    """

    name: str = ""
    sequence: int = 0
    hash: str = ""
    problem: str = ""
    first_sequence: int = 1
