"""Audit log types: the record of one action, and the result of verifying a hash chain."""

from __future__ import annotations

from blixard.model.base import Value

CHANGES, DENIED = "changes", "denied"
"""The names of the two hash chains.

CHANGES records committed changes, and is identical on all nodes. DENIED records the calls that one
node has denied.
"""

UNAUTHENTICATED_PRINCIPAL = "unauthenticated"

CALLER_MAX = 128
"""Maximum length in bytes of the name that a caller declares for itself."""


ATTEMPTED = "attempted"
"""The result of a call that is recorded before it acts. A second record has the outcome."""

DRY_RUN = "dry run"
"""The entry in `fields` that marks a denied call which asked only for a plan."""


class FieldChange(Value, frozen=True):
    """A setting's old and new value, as text or JSON. Long values are cut, and secrets hidden."""

    field: str = ""
    old: str = ""
    new: str = ""


class AuditEvent(Value, frozen=True):
    """One audit record. It contains no secrets.

    `sequence` counts from 1 within `chain`. `principal` is the authenticated identity, and `caller`
    is the name that the client declared. `method` is ``Service/Method``, or the name of a Raft
    command that blixardd proposed without a request. `fields` lists the changed fields. `code` is
    ``ok``, ``attempted`` or the error code.
    `index` is the Raft log index, or 0 for a denied call. Repeats of a
    denied call can share one record, and `count` is the number of those calls.

    `hash` covers all other fields, including `previous`, the hash of the preceding record. `tenant`
    owns the resource; it is empty for cluster-wide resources and in records written before version
    0.6.0. `address` is the caller's IP address, if the call came over the network and the caller
    was identified.

    `changes` has the old and new values. `actions` says what happened to a VM, a volume or an
    image, such as ``DeleteVm``, whichever method was called. It is not stored.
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
    changes: tuple[FieldChange, ...] = ()
    actions: tuple[str, ...] = ()


class AuditChain(Value, frozen=True):
    """The result of verifying a hash chain.

    `problem` describes the first broken record, and is empty if the chain is intact. `sequence` and
    `hash` belong to the last valid record. `first_sequence` is the first record that was checked;
    older records were removed or archived.
    """

    name: str = ""
    sequence: int = 0
    hash: str = ""
    problem: str = ""
    first_sequence: int = 1
