"""Times each stage of the daemon's request pipeline separately, in this process.

Each figure is the CPU time of one call, as the mean of the fastest batch, because other load on the
host can only add time (see timeit's documentation). No transport, disk or event loop is involved.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.governing import PolicyRecord
from blixard.model.image import ImageFormat
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord
from blixard.model.syntax import request_id as ids
from blixard.model.vm import DesiredState, VmSpec
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm, VmPlan, given_fields
from blixard.schema.methods import BY_KEY
from blixard.security.cedar import PolicySet
from blixard.security.policy import CLUSTER, Permission
from blixard.security.principal import Principal
from blixard.security.secretbox import SecretBox
from blixard.services.authz.authorizer import Authorizer
from blixard.services.base.call import Call
from blixard.services.base.generated_values import with_generated_values
from blixard.services.base.resources import call_resources
from blixard.services.registry import validate_request
from blixard.services.views import records as views
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState

VMS = 1000
NODE = "n1"
REQUEST_ID = ids.new(1, bytes(ids.RANDOM_BYTES))
SPEC = VmSpec(
    name="vm-500",
    image="disk:1",
    vcpus=2,
    memory_mib=2048,
    labels={"tier": "web", "zone": "a"},
    user_data="#cloud-config\npackages: [nginx]\n",
)
CHANGED = replace(SPEC, labels={"tier": "db"})
PRINCIPAL = Principal(kind="token", name="ci", role=Role.OPERATOR)
METHOD = BY_KEY["VmService/ApplyVm"]
POLICY = 'forbid (principal, action in Action::"vm.exec", resource) when {resource.tenant == "a"};'
SECRETS = SecretBox(bytes(32))


def measure(*, batches: int, calls: int) -> Mapping[str, float]:
    """Return the microseconds of each stage of ApplyVm, on a state with 1,000 VMs."""
    state = populated_state(VMS)
    request = r.ApplyVmRequest(spec=SPEC, state=DesiredState.STOPPED)
    unchanged, changing = _desired_vm(SPEC), _desired_vm(CHANGED)
    body = plan_vm(state, changing).body
    assert body is not None
    assert plan_vm(state, unchanged).body is None
    command = _command(body)
    # Add a custom policy, so that Cedar decides instead of the role table.
    ruled = _apply_command(state, c.PutPolicy(policy=PolicyRecord(name="night", text=POLICY)))
    call = Call(method=METHOD, request=request, principal=PRINCIPAL, transport="bench")
    judge, compiled = Authorizer(lambda: 0), PolicySet(ruled.policies.values())
    record = state.vm(SPEC.name)
    assert record is not None
    stages: dict[str, Callable[[], object]] = {
        "policy": lambda: judge.check(
            ruled, PRINCIPAL, _permission(), call_resources(call, ruled), METHOD.key
        ),
        "policy_of_roles": lambda: judge.check(
            state, PRINCIPAL, _permission(), (CLUSTER,), METHOD.key
        ),
        "policy_first": lambda: compiled.decide.__wrapped__(
            PRINCIPAL, METHOD.key, METHOD.permission, call_resources(call, ruled)[0]
        ),
        "validation": lambda: validate_request(request),
        "decide_unchanged": lambda: _diff_texts(plan_vm(state, unchanged)),
        "decide_changing": lambda: _diff_texts(plan_vm(state, changing)),
        "apply": lambda: apply(state, command),
        "view": lambda: views.vm(record, state),
        "encode_command": lambda: c.encode(command),
    }
    return {
        f"{name}_microseconds": _microseconds(stage, batches, calls)
        for name, stage in stages.items()
    }


def _permission() -> Permission:
    return Permission(METHOD.permission)


def populated_state(vms: int) -> ClusterState:
    """Return the state of a single-node cluster with `vms` VMs, built by applying commands."""
    node = NodeRecord(name=NODE, version="1", cpus=8, memory_mib=2**20, accelerator="kvm")
    image = ImageRecord(
        name="disk",
        version="1",
        sha256="ab" * 32,
        format=ImageFormat.RAW,
        size_bytes=2**20,
        virtual_size_bytes=2**20,
        holders=(NODE,),
    )
    state = ClusterState()
    for body in (
        c.Initialise(cluster_id="bench", result_window_ms=86_400_000),
        c.PutNode(node=node),
        c.PutImage(image=image),
    ):
        state = _apply_command(state, body)
    for number in range(vms):
        desired = _desired_vm(replace(SPEC, name=f"vm-{number}"))
        made = plan_vm(state, desired).body
        assert made is not None
        state = _apply_command(state, with_generated_values(made, SECRETS, os.urandom))
    return state


def _desired_vm(spec: VmSpec) -> DesiredVm:
    return DesiredVm(
        spec=spec,
        given=given_fields(spec, ()),
        state=DesiredState.STOPPED,
        preferred_node=NODE,
        user_data=SECRETS.fingerprint(spec.user_data),
    )


def _diff_texts(planned: VmPlan) -> tuple[str, str]:
    """Return the texts of the diff, which ApplyVm computes as part of its decision."""
    before = views.vm_yaml(planned.before)
    return before, before if planned.after is planned.before else views.vm_yaml(planned.after)


def _command(body: c.Body) -> c.Command:
    """Return the command that this node would propose for a caller."""
    return c.Command(
        level=c.FEATURE_LEVEL,
        at_ms=1,
        proposer=NODE,
        body=body,
        principal=PRINCIPAL.describe(),
        request_id=REQUEST_ID if isinstance(body, c.ChangeVm) else "",
        digest="0" * 64,
    )


def _apply_command(state: ClusterState, body: c.Body) -> ClusterState:
    done = apply(state, _command(body))
    if done.outcome.code is not None:
        raise BlixardError(done.outcome.code, done.outcome.message)
    return done.state


def _microseconds(work: Callable[[], object], batches: int, calls: int) -> float:
    means = []
    for _ in range(batches):
        begun = time.thread_time()
        for _ in range(calls):
            work()
        means.append((time.thread_time() - begun) / calls * 1e6)
    return min(means)
