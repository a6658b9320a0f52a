"""Nothing that happens during a live restore blocks the way back to the replaced VM."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Reason
from blixard.model.ha import HaMode
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.placement import PlacementSpec
from blixard.model.pool import DiskLocation
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.pools import DropPool, PutPool
from blixard.model.vm import Forward, NicSpec
from blixard.scheduler.vm.live_copy import plan_cancellation
from blixard.state.backup.live_copies import as_replaced
from blixard.state.scope import Scope
from blixard.state.tables import vms as vm_table
from tests.state.activities.situations import Situation

FORWARDS = (Forward(host_port=2222, guest_port=22, host_address="127.0.0.1"),)
NIC = NicSpec(network="nat", mac="52:54:00:00:00:01", address="10.0.0.10", forwards=FORWARDS)
OTHER_NIC = NicSpec(network="nat", mac="52:54:00:00:00:02", address="10.0.0.11")


class LiveRestore(Situation):
    """``web`` had `NIC` and the given settings before its live restore, and has neither now."""

    def __init__(self, pool: str = "", **settings: Any) -> None:
        super().__init__()
        node = replace(self.state.nodes["n1"], nat_subnet="10.0.0.0/24")
        self.state = replace(
            self.state, nodes=self.state.nodes.insert("n1", node), last_network_number=1
        )
        spec = replace(self.vm().spec, **{"nics": (NIC,), **settings})
        earlier = replace(self.vm(), spec=spec, root_location=DiskLocation(pool=pool))
        self.copy = LiveCopy(
            "copy", LiveCopyStatus(), replaced=as_replaced(self.state, earlier, ())
        )
        self.edit(live_copy=self.copy)

    def add_rival(self, nic: NicSpec, **settings: Any) -> None:
        spec = replace(self.vm().spec, name="rival", nics=(nic,), disks=(), **settings)
        rival = replace(
            self.vm(), name="rival", uuid="rival", spec=spec, tenant="other", live_copy=UNSET
        )
        self.state = vm_table.put(self.state, rival)

    def cancel(self) -> str:
        body, warnings = plan_cancellation(
            Scope(["default"]).view(self.state), self.vm(), self.copy
        )
        self.commit(body)
        assert not self.vm().live_copy
        return "; ".join(warnings)


@pytest.mark.parametrize("field", ["address", "mac", "forwards"])
def test_the_vm_returns_without_what_another_tenant_has_taken(field: str) -> None:
    cluster = LiveRestore()
    cluster.add_rival(replace(OTHER_NIC, **{field: getattr(NIC, field)}))
    warnings = cluster.cancel()
    assert ("2222" if field == "forwards" else getattr(NIC, field)) in warnings
    assert "rival" not in warnings
    (nic,) = cluster.vm().spec.nics
    assert nic != NIC == replace(nic, **{field: getattr(NIC, field)})


def test_a_mac_that_security_groups_would_confuse_is_replaced() -> None:
    cluster = LiveRestore()
    cluster.add_rival(replace(OTHER_NIC, mac=f"02{NIC.mac[2:]}"), security_groups=("theirs",))
    assert f"{NIC.mac} is no longer available" in cluster.cancel()


@pytest.mark.parametrize(
    "settings", [{"security_groups": ("gone",)}, {"nics": (replace(OTHER_NIC, network="gone"),)}]
)
def test_a_vm_without_its_network_or_its_group_returns_disconnected(
    settings: dict[str, Any],
) -> None:
    cluster = LiveRestore(**settings)
    warnings = cluster.cancel()
    assert "gone" in warnings
    assert warnings.endswith("without network interfaces")
    assert not cluster.vm().spec.nics


def test_a_missing_device_is_a_warning() -> None:
    assert "cannot start with its devices" in LiveRestore(devices=("dongle",)).cancel()


def test_a_placement_group_is_a_warning() -> None:
    placement = PlacementSpec(apart=("pair",))
    cluster = LiveRestore(placement=placement)
    cluster.add_vm("twin", ha=HaMode.NONE, placement=placement)
    assert "pair" in cluster.cancel()


def test_the_pool_of_the_replaced_disks_is_reserved() -> None:
    cluster = LiveRestore(pool="nas")
    pool = cluster.state.pools["nas"]
    for body in (DropPool(name="nas"), PutPool(spec=replace(pool.spec, nodes=("n4",)), id=pool.id)):
        assert cluster.propose(body).reason == Reason.LIVE_COPY


def test_free_resources_return_unchanged() -> None:
    cluster = LiveRestore()
    assert (cluster.cancel(), cluster.vm().spec.nics) == ("", (NIC,))
