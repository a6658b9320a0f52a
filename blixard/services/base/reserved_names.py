"""Keeps the names of test guests from callers that are limited to tenants. Does no I/O.

Every caller can read the names that a cordon admits, and can derive the other names of a canary
from them. A tenant with such a name would get onto the cordoned node, or make the canary fail.
"""

from __future__ import annotations

import re

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import UndeleteVm
from blixard.state.cluster import ClusterState

VERIFY_NAME = re.compile(r"blixard-verify-[0-9a-f]{8}(-.+)?")
"""The names that the role `verify` gives to its guests and to their image."""


def check_reserved_names(state: ClusterState, body: c.Body) -> None:
    """Raise ALREADY_EXISTS if the command gives a reserved name to a VM or an image."""
    if isinstance(body, c.PutImage | c.ImportVm):
        image = body.image
        if VERIFY_NAME.fullmatch(image.name) and image.key not in state.images:
            raise _reserved(image.name)
    name = _vm_name(body)
    if name and state.vm(name) is None:
        is_admitted = any(name in (cordon.admitted_vms or ()) for cordon in state.cordons.values())
        if is_admitted or VERIFY_NAME.fullmatch(name):
            raise _reserved(name)


def _vm_name(body: c.Body) -> str:
    match body:
        case c.CreateVm() | c.ImportVm():
            return body.vm.name
        case c.ChangeVm():
            return body.new_name
        case UndeleteVm():
            return body.name
    return ""


def _reserved(name: str) -> BlixardError:
    message = f"the name {name} is reserved for a test of the hosts: choose another name"
    return BlixardError(Code.ALREADY_EXISTS, message, field="name", reason=Reason.NAME_UNAVAILABLE)
