"""The events of high availability, derived from the records and views of the real state rules."""

from __future__ import annotations

from typing import Any

import msgspec

from ansible_collections.blixard.core.plugins.plugin_utils import _events
from blixard.model.ha import OnCrash
from blixard.model.replicated import commands as c
from blixard.model.replicated.crashes import RestartCrashedVm
from blixard.model.replicated.records import Outcome
from blixard.model.vm import VmState
from blixard.services.views import ha, records
from blixard.state import audit
from tests.support.clusters.ha_model import HaCluster


class WatchedCluster(HaCluster):
    """Collects the events of each command's audit record, except the general `change`."""

    def __init__(self) -> None:
        self.events: list[dict[str, Any]] = []
        super().__init__()

    def propose(self, body: c.Body, proposer: str = "") -> Outcome:
        before, outcome = self.state, super().propose(body, proposer)
        if record := audit.describe(before, self.command(body, proposer), self.state, outcome):
            events = _events.record_events(msgspec.structs.asdict(record))
            self.events += (event for event in events if event["type"] != "change")
        return outcome

    def listed(self) -> dict[str, Any]:
        """Return the VM as ListVms does at the simulated time."""
        view = msgspec.to_builtins(records.vm(self.vm(), self.state))
        view["status"]["ha"] = msgspec.to_builtins(ha.vm_ha(self.vm(), self.state, self.now_ms))
        return {"web": view}


def test_crash_and_host_failure_produce_events() -> None:
    cluster = WatchedCluster()
    cluster.add_vm(on_crash=OnCrash.RESTART)
    cluster.report("web", VmState.FAILED)
    cluster.commit(RestartCrashedVm(uuid="web", power_generation=1), "n1")
    cluster.fail("n1")
    assert cluster.seconds_until_failover()
    crash, expiry, failover = (event.items() for event in cluster.events)
    assert crash >= {"type": "crash_restart", "name": "web", "node": "n1", "attempt": 1}.items()
    assert expiry >= {"type": "lease_expired", "node": "n1", "fenced_by": "lease"}.items()
    assert (
        failover >= {"type": "failover", "source": "n1", "target": "n2", "automatic": True}.items()
    )


def test_lagging_replica_makes_a_vm_unprotected_and_then_waiting() -> None:
    cluster = WatchedCluster()
    cluster.add_vm()
    protected = cluster.listed()
    assert not list(_events.vm_events(None, protected))
    cluster.replicates = False
    cluster.run(200)
    lagging = cluster.listed()
    (event,) = _events.vm_events(protected, lagging)
    assert (event["type"], event["previous"]) == ("vm_unprotected", "protected")
    assert "exceeds max_loss" in event["message"]
    assert not list(_events.vm_events(lagging, lagging))
    cluster.fail("n1")
    cluster.run(60)
    for before in (lagging, None):
        assert [event["type"] for event in _events.vm_events(before, cluster.listed())] == [
            "vm_waiting"
        ]
