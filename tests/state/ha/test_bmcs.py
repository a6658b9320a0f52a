"""State rules for BMCs, and the validation of their settings."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.bmc import (
    BmcSettings,
    BmcState,
    FenceAgent,
    PutBmc,
    ReportBmcCheck,
)
from blixard.model.replicated.records import NodeRecord
from blixard.model.replicated.secret import Sealed
from blixard.model.requests import SetNodeBmcRequest
from blixard.reconcile.ha.bmc_check_loop import CHECK_INTERVAL_MS, checking_node, is_check_due
from blixard.services.registry import validate_request
from blixard.state import codec
from blixard.state.cluster import ClusterState
from tests.state.nodes.test_members import LEARNER, refused, run
from tests.state.nodes.test_witness import voters, witness

SETTINGS = BmcSettings(address="bmc.invalid", username="u", system_uri="/redfish/v1/Systems/1")
SEALED = Sealed(key_id="k", wrapped_key=b"", box=b"", fingerprint="f")


def put(node: str, revision: str = "r") -> PutBmc:
    return PutBmc(node=node, settings=SETTINGS, password=SEALED, revision=revision)


def verified(node: str, hardware_id: str) -> ReportBmcCheck:
    return ReportBmcCheck(node=node, revision="r", state=BmcState.VERIFIED, hardware_id=hardware_id)


def two_hosts() -> ClusterState:
    state = run(voters(2), witness("a-witness"))
    for name in ("n1", "n2"):
        state = run(state, c.PutNode(node=NodeRecord(name=name)), put(name), proposer=name)
    return state


def test_new_settings_are_unverified_and_ignore_a_late_check() -> None:
    state = run(two_hosts(), verified("n1", "s1"))
    assert codec.decode(codec.encode(state)).bmcs["n1"].is_verified
    state = run(state, put("n1", "newer"))
    assert refused(state, verified("n1", "s1")).code is Code.CONFLICT
    assert not state.bmcs["n1"].is_verified
    assert refused(state, put("a-witness")).code is Code.NOT_FOUND


def test_bmc_stays_verified_while_its_host_does_not_respond() -> None:
    skipped = ReportBmcCheck(node="n1", revision="r", state=None, message="skipped")
    bmc = run(two_hosts(), verified("n1", "s1"), skipped).bmcs["n1"]
    assert (bmc.is_verified, bmc.hardware_id, bmc.message) == (True, "s1", "skipped")


def test_id_that_two_hosts_share_verifies_neither() -> None:
    state = run(two_hosts(), verified("n1", "twin"), verified("n2", "twin"), verified("n1", "twin"))
    assert {bmc.state for bmc in state.bmcs.values()} == {BmcState.MISMATCH}


def test_another_host_checks_a_bmc_daily() -> None:
    state = two_hosts()
    assert [checking_node(state, node) for node in ("n1", "n2")] == ["n2", "n1"]
    assert is_check_due(state, state.bmcs["n1"], 1)
    state = run(state, verified("n1", "s1"))
    assert not is_check_due(state, state.bmcs["n1"], CHECK_INTERVAL_MS)
    assert is_check_due(state, state.bmcs["n1"], CHECK_INTERVAL_MS + 1)


def test_removal_of_a_node_removes_its_bmc() -> None:
    state = two_hosts()
    assert state.secret_keys() == {"k"}
    state = run(state, c.ChangeMember(name="n2", role=LEARNER), c.RemoveMember(name="n2", id=2))
    assert list(state.bmcs) == ["n1"]


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("password", "secret\naction=off"),
        ("username", "u\naction=off"),
        ("username", "-h"),
        ("address", "bmc.invalid -v"),
        ("address", "bmc.invalid:443"),
        ("address", "-v"),
        ("address", ""),
        ("port", 65536),
        ("system_uri", "@other.invalid/redfish/v1"),
        ("system_uri", "/redfish/../x"),
        ("system_uri", "/redfish/v1/Systems/1\n"),
        ("system_uri", ""),
        ("ca_certificate", "no certificate"),
        ("cipher_suite", 17),
    ],
)
def test_values_cannot_add_options_to_a_fence_agent(field: str, value: str | int) -> None:
    request = SetNodeBmcRequest(name="n1", settings=SETTINGS, password="secret")
    validate_request(request)
    if field == "password":
        request = replace(request, password=value)
    else:
        request = replace(request, settings=replace(SETTINGS, **{field: value}))
    with pytest.raises(BlixardError) as raised:
        validate_request(request)
    assert raised.value.field.removeprefix("settings.") == field
    assert "secret" not in f"{raised.value} {request!r}"


def test_ipmi_accepts_an_ipv6_address_and_needs_no_system_uri() -> None:
    settings = BmcSettings(agent=FenceAgent.IPMILAN, address="2001:db8::1", username="u")
    validate_request(SetNodeBmcRequest(name="n1", settings=settings))
    with pytest.raises(BlixardError, match="only to the agent redfish"):
        validate_request(SetNodeBmcRequest(name="n1", settings=replace(settings, insecure=True)))
