"""Counts the starts of guests by image and node, to predict which images a node will need.

There is at most one record per image name and node. A record is removed with the last image of that
name, or with the node.
"""

from __future__ import annotations

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import LAUNCHES_FORGOTTEN_MS, LaunchRecord, VmRecord
from blixard.model.vm import Power
from blixard.state.cluster import ClusterState

_NEW_VM_COMMANDS = (c.CreateVm, c.ImportVm)


def record_launches(state: ClusterState, body: c.Body) -> ClusterState:
    """Return the state with the launch records updated for a successfully applied command."""
    if isinstance(body, _NEW_VM_COMMANDS):
        return _record_launch(state, body.vm) if body.vm.power is Power.RUNNING else state
    if isinstance(body, c.ChangeVm) and body.power is Power.RUNNING:
        return _record_launch(state, state.vms[body.uuid])
    if isinstance(body, c.DropImage) and state.newest_image(body.name) is None:
        remaining = {
            key: launch for key, launch in state.launches.items() if launch.image != body.name
        }
        return replace(state, launches=HashTrieMap(remaining))
    return state


def _record_launch(state: ClusterState, vm: VmRecord) -> ClusterState:
    if not vm.image:
        return state
    name, now_ms = vm.image.partition(":")[0], state.clock_ms
    old = state.launches.get(f"{name}@{vm.node}")
    recent = old is not None and now_ms - old.last_ms < LAUNCHES_FORGOTTEN_MS
    count = old.count + 1 if old is not None and recent else 1
    new = LaunchRecord(image=name, node=vm.node, count=count, last_ms=now_ms)
    return replace(state, launches=state.launches.insert(new.key, new))
