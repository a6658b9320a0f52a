# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._node import (
    CORDON,
    DRAIN,
    RETURN,
    UNCORDON,
    ensure,
)
from ansible_collections.blixard.core.plugins.module_utils._nodes import LIST as NODES
from ansible_collections.blixard.core.plugins.module_utils._operation import GET, LIST
from ansible_collections.blixard.core.tests.unit.api_server import error, reply
from ansible_collections.blixard.core.tests.unit.values import node, options, plan


def run(client, check_mode=False, **given):
    return ensure(client, options(NODE, name="demo1", **given), check_mode)


def methods(api):
    return [request.method for request in api.requests]


def begun(operation, changed=True, warnings=()):
    return reply({"operation": operation, "changed": changed, "warnings": list(warnings)})


@pytest.fixture(autouse=True)
def at_rest(api):
    api.script(NODES, reply({"nodes": [node()]}))
    api.script(LIST, reply({"operations": []}))
    api.script(DRAIN, begun(plan("preparing")))
    api.script(GET, reply({"operation": plan()}))


def test_a_node_is_emptied_and_each_vm_has_its_line(api, client):
    api.script(NODES, reply({"nodes": [node()]}), reply({"nodes": [node("drained")]}))
    result = run(client, state="drained", reason="new memory", unmovable="shut_down", deadline=60)
    assert api.of(DRAIN) == [
        {
            "name": "demo1",
            "reason": "new memory",
            "unmovable": "shut_down",
            "force": False,
            "all_vms": False,
            "at_once": 0,
            "deadline_seconds": 60.0,
            "dry_run": False,
        }
    ]
    assert result["msg"].splitlines() == [
        "demo1 is drained: 1 VM migrated in 12.3 s",
        "web1 to demo2: 1.2 GiB",
        "gpu1 is shut down until the node is active again: it has a device of its host",
    ]
    assert (result["changed"], result["node"]["state"]) == (True, "drained")
    assert result["diff"]["before"] == "state: active\nweb1: demo1\n"
    assert result["diff"]["after"] == "state: drained\nreason: new memory\nweb1: demo2\n"


def test_a_drained_node_is_left_alone(api, client):
    api.script(NODES, reply({"nodes": [node("drained")]}))
    assert run(client, state="drained")["changed"] is False
    assert run(client, state="cordoned")["changed"] is False
    assert set(methods(api)) == {NODES}


def test_a_drain_that_is_under_way_is_waited_for(api, client):
    api.script(LIST, reply({"operations": [plan("transferring")]}))
    result = run(client, state="drained")
    assert DRAIN not in methods(api)
    assert (result["changed"], result["operation"]["state"]) == (False, "completed")


def test_another_nodes_drain_comes_first(api, client):
    other = plan("transferring", id="0000000b", source="demo2")
    api.script(LIST, reply({"operations": [other]}), reply({"operations": []}))
    assert run(client, state="drained")["changed"]
    assert [request["id"] for request in api.of(GET)] == ["0000000b", "0000000a"]


def test_one_that_began_at_that_moment_too(api, client):
    busy = error("failed_precondition", "operation 0000000b (drain_node) is under way")
    api.script(DRAIN, busy, begun(plan("preparing")))
    assert run(client, state="drained")["changed"]
    api.script(DRAIN, busy)
    with pytest.raises(ApiError, match="under way"):
        run(client, state="drained")


def test_a_drain_that_comes_to_nothing_names_the_vms(api, client):
    api.script(GET, reply({"operation": plan("failed", message="no room", failed="demo2 is full")}))
    with pytest.raises(ApiError) as caught:
        run(client, state="drained")
    result = caught.value.result()
    assert result["msg"] == "the drain of demo1 failed: no room\nweb1: demo2 is full"
    assert result["operation"]["id"] == "0000000a"


def test_check_mode_says_what_would_move(api, client):
    api.script(DRAIN, begun(plan("preparing", id="", seconds_left=15), changed=False))
    result = run(client, True, state="drained")
    assert api.of(DRAIN)[0]["dry_run"] is True
    assert result["changed"]
    assert result["msg"].startswith("demo1 would be drained: 1 VM, 1.2 GiB, about 15 s\nweb1 to demo2")
    stuck = error("failed_precondition", "VM gpu1: it has a device", field="unmovable")
    api.script(DRAIN, stuck)
    with pytest.raises(ApiError, match="unmovable: VM gpu1"):
        run(client, True, state="drained")


def test_an_empty_node_is_drained_at_once(api, client):
    api.script(DRAIN, begun(None))
    assert run(client, state="drained")["msg"] == "demo1 is drained: no guest was running"
    assert run(client, True, state="drained")["changed"]


def test_vms_come_home_to_a_node_that_takes_them_again(api, client):
    api.script(NODES, reply({"nodes": [node("drained")]}), reply({"nodes": [node()]}))
    back = plan("preparing", kind="return_vms", source="", target="demo1")
    api.script(RETURN, begun(back, warnings=["VM db1 stays on node demo2: no room"]))
    api.script(GET, reply({"operation": dict(back, state="completed")}))
    result = run(client, return_vms="pinned")
    assert (api.of(RETURN)[0]["which"], api.of(RETURN)[0]["uncordon"]) == ("pinned", True)
    assert UNCORDON not in methods(api), "in between somebody else could move them"
    assert result["msg"].startswith("demo1 is active; 1 VM migrated back in 12.3 s")
    assert result["warnings"] == ["VM db1 stays on node demo2: no room"]
    assert result["node"]["state"] == "active"
    api.script(NODES, reply({"nodes": [node("drained")]}))
    planned = run(client, True, return_vms="all")
    assert planned["msg"].startswith("demo1 would be active; 1 VM, 1.2 GiB would migrate back")


def test_without_its_vms_it_is_uncordoned_alone(api, client):
    api.script(NODES, reply({"nodes": [node("cordoned")]}))
    api.script(UNCORDON, reply({"node": node(), "changed": True}))
    assert run(client, True)["msg"] == "demo1 would be active"
    result = run(client)
    assert (result["changed"], result["node"]["state"]) == (True, "active")
    assert methods(api).count(UNCORDON) == 1


def test_an_unstable_host_is_trusted_again(api, client):
    api.script(NODES, reply({"nodes": [dict(node(), unstable=True)]}))
    api.script(UNCORDON, reply({"node": node(), "changed": True}))
    assert "unstable: true" in run(client, True)["diff"]["before"]
    assert UNCORDON not in methods(api)
    assert run(client)["changed"] is True
    assert methods(api).count(UNCORDON) == 1


def test_a_second_time_nothing_returns(api, client):
    api.script(RETURN, begun(None, changed=False))
    result = run(client, return_vms="all")
    assert (result["changed"], result["msg"]) == (False, "demo1 is already active")
    assert UNCORDON not in methods(api)
    assert run(client)["changed"] is False


def test_a_node_is_cordoned_with_a_reason(api, client):
    api.script(CORDON, reply({"node": node("cordoned", reason="x"), "changed": True}))
    assert run(client, True, state="cordoned")["msg"] == "demo1 would be cordoned"
    assert run(client, state="cordoned", reason="x")["changed"]
    assert api.of(CORDON) == [{"name": "demo1", "reason": "x"}]
    api.script(NODES, reply({"nodes": [node("cordoned", reason="x")]}))
    assert run(client, state="cordoned", reason="x")["changed"] is False
    assert run(client, state="cordoned", reason="y")["changed"]


def test_nodes_that_there_are_not(api, client):
    api.script(NODES, reply({"nodes": [node(name="demo2")]}))
    with pytest.raises(ApiError, match=r"name: there is no node demo1 \(nodes: demo2\)"):
        run(client)
