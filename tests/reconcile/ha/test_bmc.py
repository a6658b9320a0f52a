"""BMC checks and fencing, with Debian's fence_redfish and sushy-tools' emulator on loopback."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.bmc import controller, fence_agents, identity
from blixard.bmc.login import Login
from blixard.model.ha import FencedBy, HaMode, LeaseState
from blixard.model.replicated import commands as c
from blixard.model.replicated.bmc import BmcState, PutBmc, ReportBmcCheck, password_of
from blixard.model.replicated.ha import ArmVms, BanRenewals, RenewLease
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.vm import VmSpec
from blixard.reconcile.ha import bmc_fencing
from blixard.reconcile.ha.bmc_ports import BmcPorts
from blixard.scheduler.ha.expiry import BmcQuery
from blixard.security.secretbox import SecretBox
from blixard.state.ha.requirements import fencing_blocker
from tests.support.clusters.in_process_hosts import IMAGE, Hosts
from tests.support.clusters.redfish import PASSWORD, Fault, HostPower, RedfishEmulator, system_uuid

pytestmark = pytest.mark.slow

UUID = system_uuid("n2")
RENEW = RenewLease(node="n2", sent_at_ms=1, lease_ms=30_000, guard=True)


class Rig:
    """A cluster state in which n2 has an armed VM, no watchdog, and an emulated BMC."""

    def __init__(self, root: Path) -> None:
        self.is_on = True
        self.lease_at_power_off: LeaseState | None = None
        self.emulator = RedfishEmulator(
            "127.0.0.1", {"n2": HostPower(lambda: self.is_on, self._power_off)}
        )
        self.hosts = Hosts(root)
        self.results: list[str] = []
        self.secrets = SecretBox(os.urandom(32))
        vm = VmRecord(
            name="web",
            uuid="u",
            spec=VmSpec(name="web", image=IMAGE.key, vcpus=1, memory_mib=64, ha=HaMode.RESTART),
            node="n2",
            image=IMAGE.key,
            image_sha256=IMAGE.sha256,
            image_format=IMAGE.format,
            disk_bytes=512,
        )
        for body in (c.CreateVm(vm=vm), RENEW, ArmVms(epochs={"u": 0}, turn=0)):
            self.hosts.commit(body, "n2")

    def _power_off(self) -> None:
        self.is_on, self.lease_at_power_off = False, self.lease_state

    @property
    def lease_state(self) -> LeaseState:
        return self.hosts.state.leases["n2"].state

    @property
    def login(self) -> Login:
        return Login(self.emulator.settings("n2"), PASSWORD)

    def set_bmc(self, state: BmcState = BmcState.VERIFIED, *, power_off: bool = False) -> None:
        settings = self.emulator.settings("n2", power_off=power_off)
        password = self.secrets.seal(PASSWORD, password_of("n2"))
        self.hosts.commit(PutBmc(node="n2", settings=settings, password=password, revision="r"))
        self.hosts.commit(ReportBmcCheck(node="n2", revision="r", state=state, hardware_id=UUID))

    async def ask(self, *, is_stale: bool = False) -> LeaseState:
        """Run one query of the leader, and return the state of the lease afterwards."""

        async def propose(body: c.Body) -> Outcome:
            return self.hosts.log.propose(body, "n1")

        async def hardware_ids(node: str) -> tuple[str, ...]:
            return (UUID,)

        ports = BmcPorts(
            node="n1",
            state=lambda: self.hosts.state,
            watch=self.hosts.log.applied.watch,
            propose=propose,
            now_ms=lambda: 0,
            secrets=self.secrets,
            hardware_ids=hardware_ids,
            on_query=self.results.append,
        )
        renewal = self.hosts.state.leases["n2"].renewal - is_stale
        await bmc_fencing.ask_bmc(ports, BmcQuery(node="n2", renewal=renewal, may_power_off=True))
        return self.lease_state


@pytest.fixture
def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    monkeypatch.setattr(bmc_fencing, "POWER_OFF_RETRY_SECONDS", 0)
    created = Rig(tmp_path)
    with created.emulator:
        yield created


async def test_check_needs_the_login_the_certificate_the_hosts_id_and_power(rig: Rig) -> None:
    assert await controller.check(rig.login, ["serial-1", UUID]) == (BmcState.VERIFIED, "", UUID)
    other = await controller.check(rig.login, [system_uuid("n3")])
    assert (other.state, UUID in other.message) == (BmcState.MISMATCH, True)
    wrong = await controller.check(Login(rig.login.settings, "wrong"), [UUID])
    assert (wrong.state, "401" in wrong.message) == (BmcState.UNREACHABLE, True)
    untrusted = replace(rig.login.settings, ca_certificate="")
    assert "certificate" in (await controller.check(Login(untrusted, PASSWORD), [UUID])).message
    rig.is_on = False
    off = await controller.check(Login(replace(untrusted, insecure=True), PASSWORD), [UUID])
    assert off == (BmcState.MISMATCH, "the BMC reports that the running host is off", "")


async def test_read_only_bmc_expires_only_the_lease_of_a_host_that_is_off(rig: Rig) -> None:
    rig.set_bmc()
    assert fencing_blocker(rig.hosts.state, "n2")
    assert await rig.ask() is LeaseState.ACTIVE
    rig.is_on = False
    assert await rig.ask(is_stale=True) is LeaseState.ACTIVE
    assert await rig.ask() is LeaseState.EXPIRED
    assert rig.hosts.state.leases["n2"].fenced_by is FencedBy.BMC
    assert (rig.results, rig.emulator.power_commands) == (["on", "off", "off"], [])


async def test_unverified_wrong_or_silent_bmc_is_never_believed(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    rig.is_on = False
    rig.set_bmc(BmcState.MISMATCH, power_off=True)
    assert await rig.ask() is LeaseState.ACTIVE
    rig.set_bmc(power_off=True)
    rig.emulator.fault = Fault.OTHER_HOST
    assert await rig.ask() is LeaseState.ACTIVE
    rig.emulator.fault = Fault.SILENT
    monkeypatch.setattr(fence_agents, "STATUS_TIMEOUT_SECONDS", 0.5)
    monkeypatch.setattr(identity, "TIMEOUT_SECONDS", 0.5)
    rig.hosts.commit(BanRenewals(node="n2", renewal=rig.hosts.state.leases["n2"].renewal))
    assert await rig.ask() is LeaseState.ACTIVE
    assert (rig.results, rig.emulator.power_commands) == (["failed", "failed"], [])
    rig.emulator.fault = Fault.NONE
    monkeypatch.undo()
    assert await rig.ask() is LeaseState.EXPIRED


async def test_power_is_cut_after_the_ban_and_only_the_read_back_counts(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fence_agents, "POWER_OFF_WAIT_SECONDS", 1)
    rig.set_bmc(power_off=True)
    assert not fencing_blocker(rig.hosts.state, "n2")
    assert await rig.ask(is_stale=True) is LeaseState.ACTIVE
    assert rig.emulator.power_commands == []
    rig.emulator.fault = Fault.CONFLICT
    assert await rig.ask() is LeaseState.ACTIVE
    rig.hosts.commit(RENEW, "n2")
    rig.emulator.fault = Fault.CONFLICT_BUT_OFF
    assert await rig.ask() is LeaseState.EXPIRED
    assert rig.lease_at_power_off is LeaseState.BANNED
    assert rig.results == ["on", "failed", "powered_off"]
