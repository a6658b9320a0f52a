# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._migrate import LIST, MIGRATE
from ansible_collections.blixard.core.plugins.module_utils._migrate import VM as STATUS
from ansible_collections.blixard.core.plugins.module_utils._operation import GET
from ansible_collections.blixard.core.plugins.module_utils._nodes import LIST as NODES
from ansible_collections.blixard.core.plugins.module_utils._vm import ensure
from ansible_collections.blixard.core.tests.unit.api_server import error, reply
from ansible_collections.blixard.core.tests.unit.values import (
    applied,
    node,
    operation,
    options,
    plan,
    vm,
)

APPLY = "VmService/ApplyVm"


def run(client, check_mode=False, **given):
    return ensure(client, options(VM, name="web1", **dict({"node": "demo2"}, **given)), check_mode)


def methods(api):
    return [request.method for request in api.requests]


@pytest.fixture(autouse=True)
def elsewhere(api):
    """The VM is on demo1, and demo2 is its home."""
    api.script(APPLY, reply(applied(False, vm(home="demo2"))))
    api.script(NODES, reply({"nodes": [node(), node(name="demo2")]}))
    api.script(LIST, reply({"operations": []}))
    api.script(STATUS, reply({"vm": vm()}))
    api.script(MIGRATE, reply({"operation": operation("preparing")}))
    api.script(GET, reply({"operation": operation()}))


def test_a_vm_moves_home(api, client):
    result = run(client)
    assert api.of(APPLY)[0]["on_node"] == "demo2"
    assert api.of(MIGRATE)[0]["target_node_id"] == "demo2"
    assert (result["changed"], result["node"], result["away"]) == (True, "demo2", "")
    assert result["msg"].startswith("web1 migrated from demo1 to demo2")
    assert (result["diff"]["before"], result["diff"]["after"]) == (
        "node: demo1\n",
        "name: web1\nnode: demo2\n",
    )


def test_one_that_is_there_stays(api, client):
    api.script(APPLY, reply(applied(False, vm(home="demo2", node="demo2"))))
    assert run(client)["changed"] is False
    assert methods(api) == [APPLY]


@pytest.mark.parametrize("wish", ["*", None])
def test_without_a_home_nothing_moves(api, client, wish):
    assert ensure(client, options(VM, name="web1", node=wish), False)["changed"] is False
    assert methods(api) == [APPLY]


def away(result, why):
    said = "web1 is already up to date; the VM stays on demo1 because " + why
    assert (result["changed"], result["node"]) == (False, "demo1")
    assert (result["away"], result["msg"]) == (why, said)


@pytest.mark.parametrize("check_mode", [False, True])
def test_a_drained_home_keeps_it_away(api, client, check_mode):
    drained = node("drained", name="demo2", reason="new memory")
    api.script(NODES, reply({"nodes": [drained]}))
    away(run(client, check_mode), "demo2 is drained (new memory)")
    assert MIGRATE not in methods(api)


def test_a_dead_home_keeps_it_away(api, client):
    api.script(NODES, reply({"nodes": [node(name="demo2", silent_since_ms=1)]}))
    away(run(client), "demo2 is unreachable")


def test_whoever_moves_it_is_left_alone(api, client):
    home = plan("transferring", kind="return_vms", target="demo2")
    home["steps"][0]["state"] = "waiting"
    api.script(LIST, reply({"operations": [home]}))
    away(run(client), "operation 0000000a (return_vms) is migrating the VM")
    api.script(LIST, reply({"operations": [operation("transferring", target="demo3")]}))
    away(run(client), "operation 0000000a is migrating the VM to demo3")


def test_a_drain_that_begins_at_that_moment(api, client):
    api.script(MIGRATE, error("failed_precondition", "node demo2 is cordoned", field="target_node_id"))
    drained = node("draining", name="demo2")
    api.script(NODES, reply({"nodes": [node(name="demo2")]}), reply({"nodes": [drained]}))
    away(run(client), "demo2 is draining")


def test_a_full_home_fails(api, client):
    full = error("failed_precondition", "demo2 has no room", field="target_node_id")
    api.script(MIGRATE, full)
    with pytest.raises(ApiError, match="no room") as caught:
        run(client)
    assert caught.value.result()["node"] == "demo1"


def test_check_mode_says_that_it_would_move(api, client):
    api.script(MIGRATE, reply({"operation": operation("preparing", id="", seconds_left=0)}))
    result = run(client, True)
    assert (result["changed"], result["msg"]) == (True, "web1 would migrate from demo1 to demo2: 0.0 KiB, duration unknown")
