"""A workload on the API of real daemons: groups of VMs, each selected by a label."""

from __future__ import annotations

import random
from collections.abc import Hashable, Mapping, Sequence
from pathlib import Path

from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, Vm, VmSpec, VmState
from blixard.schema.methods import METHODS
from tests.support.clusters.daemons import Cluster
from tests.support.consistency.linearizability import UNKNOWN, Model
from tests.support.consistency.models import (
    DONE,
    Create,
    Delete,
    Get,
    ListAll,
    Refusal,
    Update,
    VmGroup,
    VmView,
)
from tests.system.linearizable.workload import ATTEMPT_SECONDS

IMAGE = ("base", "1")
LABEL = "group"

_NAMES = ("a", "b", "c")
_METHOD = {method.request: method for method in METHODS}
_INCONCLUSIVE = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CONFLICT)
"""After these errors the outcome of the call is unknown, or the call can be retried."""

_REFUSALS = {Code.ALREADY_EXISTS: Refusal.EXISTS, Code.NOT_FOUND: Refusal.NOT_FOUND}


async def prepare(cluster: Cluster, scratch: Path) -> None:
    """Upload the image that every VM uses."""
    disk = scratch / "base.raw"
    disk.write_bytes(bytes(2**20))
    async with AsyncClient(cluster.endpoint(cluster.names[0])) as client:
        await client.upload_image(disk, *IMAGE)


class Vms:
    """A `Workload`.

    :param endpoints: the address of each member, by name.
    """

    model: Model = VmGroup()

    def __init__(self, endpoints: Mapping[str, str], keys: Sequence[str]) -> None:
        self.keys = keys
        self._transports = {
            name: open_wire(parse(at), Credentials()) for name, at in endpoints.items()
        }

    def random_call(self, rng: random.Random, key: str, mark: str) -> Hashable:
        """See `Workload`."""
        name = f"{key}-{rng.choice(_NAMES)}"
        calls = (Get(name), ListAll(), Create(name, mark), Update(name, mark), Delete(name))
        return rng.choices(calls, weights=(4, 2, 3, 4, 1))[0]

    def read_all(self) -> Hashable:
        """See `Workload`."""
        return ListAll()

    def repeatable(self, call: Hashable) -> bool:
        """See `Workload`. A delete of a VM that is already being deleted stores no result."""
        return not isinstance(call, Delete)

    async def attempt(self, member: str, key: str, call: Hashable, request_id: str) -> Hashable:
        """See `Workload`."""
        request = _request(key, call)
        try:
            reply = await self._transports[member].unary(
                _METHOD[type(request)], request, request_id=request_id, timeout=ATTEMPT_SECONDS
            )
        except BlixardError as error:
            if error.code in _INCONCLUSIVE:
                return UNKNOWN
            if error.code in _REFUSALS:
                return _REFUSALS[error.code]
            if Refusal.BEING_DELETED.value in error.message:
                return Refusal.BEING_DELETED
            raise
        match reply:
            case r.ListVmsReply(vms=vms):
                return frozenset(map(_view, vms))
            case r.VmReply(vm=vm) if isinstance(request, r.GetVmStatusRequest):
                assert vm is not None
                return _view(vm)
        return DONE

    async def close(self) -> None:
        """See `Workload`."""
        for transport in self._transports.values():
            await transport.close()


def _view(vm: Vm) -> VmView:
    if vm.status.state is VmState.DELETING:
        return VmView(vm.spec.name, deleting=True)
    assert vm.spec.labels["mark"] == vm.spec.description, f"partially applied change: {vm}"
    return VmView(vm.spec.name, vm.spec.description, vm.revision)


def _request(group: str, call: Hashable) -> Value:
    match call:
        case Create(name, mark):
            spec = VmSpec(
                name=name,
                image=":".join(IMAGE),
                description=mark,
                labels={LABEL: group, "mark": mark},
            )
            return r.CreateVmRequest(spec=spec, power=Power.STOPPED)
        case Update(name, mark):
            labels = {LABEL: group, "mark": mark}
            return r.UpdateVmRequest(spec=VmSpec(name=name, description=mark, labels=labels))
        case Delete(name):
            return r.DeleteVmRequest(name=name, force=True)
        case Get(name):
            return r.GetVmStatusRequest(name=name)
    return r.ListVmsRequest(labels={LABEL: group})
