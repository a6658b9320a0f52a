"""One check refuses the new features while an upgrade from the last release is unfinished."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import FEATURE_LEVEL, OLDEST_SERVED_LEVEL
from blixard.model.replicated.records import NodeRecord
from blixard.model.requests.policies import SetPolicyRequest
from blixard.model.sparse_json import without_defaults
from blixard.model.vm import NicSpec, VmSpec
from blixard.schema.methods import BY_KEY, METHODS
from blixard.services.validation import version_gate
from blixard.services.validation.version_gate import check_new_features
from blixard.state.cluster import ClusterState
from tests.security.policy_texts import forbid_when, names
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.samples import sample

CREATE = BY_KEY["VmService/CreateVm"]
UPGRADING = ClusterState(
    level=OLDEST_SERVED_LEVEL,
    nodes=HashTrieMap(
        {
            "n1": NodeRecord(name="n1", level=FEATURE_LEVEL),
            "n2": NodeRecord(name="n2", level=OLDEST_SERVED_LEVEL),
        }
    ),
)


def test_a_new_field_is_refused_until_the_upgrade_is_finished(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(version_gate, "NEW_FIELDS", {NicSpec: frozenset({"mac"})})
    plain = NicSpec(network="lan")
    check_new_features(UPGRADING, CREATE, r.CreateVmRequest(spec=VmSpec(nics=(plain,))))
    request = r.CreateVmRequest(spec=VmSpec(nics=(plain, replace(plain, mac="52:54:00:00:00:01"))))
    with pytest.raises(BlixardError, match=r"upgrade n2 first$") as refused:
        check_new_features(UPGRADING, CREATE, request)
    assert (refused.value.code, refused.value.field) == (
        Code.FAILED_PRECONDITION,
        "spec.nics[1].mac",
    )
    check_new_features(replace(UPGRADING, level=FEATURE_LEVEL), CREATE, request)


def test_a_policy_that_would_disable_the_last_release_waits_for_the_upgrade() -> None:
    method = BY_KEY["PolicyService/SetPolicy"]
    short, long = (SetPolicyRequest(name="a", text=forbid_when(names(n))) for n in (58, 60))
    check_new_features(UPGRADING, method, short)
    with pytest.raises(BlixardError, match=r"a condition of this length .* upgrade n2 first$"):
        check_new_features(UPGRADING, method, long)
    check_new_features(replace(UPGRADING, level=FEATURE_LEVEL), method, long)


async def test_the_pipeline_refuses_a_new_method(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = InProcessNode(tmp_path)
    await node.start()
    try:
        monkeypatch.setattr(version_gate, "NEW_METHODS", {"VmService/ListVms"})
        call = node._call("VmService/ListVms", r.ListVmsRequest())
        await node.pipeline.unary(call)
        monkeypatch.setattr(version_gate, "upgrade_is_finished", lambda _: False)
        with pytest.raises(BlixardError, match="ListVms is new in this version"):
            await node.pipeline.unary(call)
    finally:
        await node.stop()


def test_the_gate_names_only_methods_that_exist() -> None:
    assert BY_KEY.keys() >= version_gate.SERVED_DURING_JOINT_UPGRADE | version_gate.NEW_METHODS


def test_requests_survive_the_omission_of_their_defaults() -> None:
    for method in METHODS:
        assert without_defaults(method.request()) == {}
        request = sample(method.request)
        sent = msgspec.json.encode(without_defaults(request))
        assert msgspec.json.decode(sent, type=method.request) == request
