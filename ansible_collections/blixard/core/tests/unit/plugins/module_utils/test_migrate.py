# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_MIGRATE
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._migrate import (
    LIST,
    MIGRATE,
    VM,
    ensure,
)
from ansible_collections.blixard.core.plugins.module_utils._operation import GET
from ansible_collections.blixard.core.tests.unit.api_server import error, reply
from ansible_collections.blixard.core.tests.unit.values import operation, options, vm

MOVED = "web1 migrated from demo1 to demo2 in 12.3 s; downtime 0.24 s"


def run(client, check_mode=False, **given):
    return ensure(client, options(VM_MIGRATE, name="web1", **given), check_mode)


def methods(api):
    return [request.method for request in api.requests]


@pytest.fixture(autouse=True)
def at_rest(api):
    api.script(LIST, reply({"operations": []}))
    api.script(VM, reply({"vm": vm()}))
    api.script(MIGRATE, reply({"operation": operation("preparing")}))
    api.script(GET, reply({"operation": operation()}))


def test_a_vm_is_moved_and_waited_for(api, client):
    result = run(client, node="demo2", force=True, limit="1GiB", wait_timeout=7)
    assert api.of(MIGRATE) == [
        {
            "vm_name": "web1",
            "target_node_id": "demo2",
            "live_migration": False,
            "offline": False,
            "force": True,
            "mib_per_second": 1024,
            "dry_run": False,
        }
    ]
    assert api.of(GET) == [{"id": "0000000a", "wait_seconds": 7.0}]
    assert (result["changed"], result["node"], result["msg"]) == (True, "demo2", MOVED)
    assert (result["diff"]["before"], result["diff"]["after"]) == ("node: demo1\n", "node: demo2\n")


def test_one_that_is_there_is_left_alone(api, client):
    result = run(client, node="demo1")
    assert methods(api) == [LIST, VM]
    assert (result["changed"], result["msg"]) == (False, "web1 is already on demo1")
    assert result["diff"]["before"] == result["diff"]["after"]


@pytest.mark.parametrize("node", ["demo2", None])
def test_a_move_that_is_under_way_is_waited_for(api, client, node):
    api.script(LIST, reply({"operations": [operation("transferring")]}))
    result = run(client, node=node)
    assert methods(api) == [LIST, GET]
    assert (result["changed"], result["node"], result["msg"]) == (False, "demo2", MOVED)


def test_one_to_another_node_is_refused_by_the_cluster(api, client):
    api.script(LIST, reply({"operations": [operation("transferring")]}))
    busy = "VM web1 is on its way from demo1 to demo2: wait for operation 0000000a, or cancel it"
    api.script(MIGRATE, error("failed_precondition", busy, field="name"))
    with pytest.raises(ApiError, match="on its way from demo1 to demo2"):
        run(client, node="demo3")


def test_without_wait_nothing_is_waited_for(api, client):
    result = run(client, wait=False)
    assert methods(api) == [LIST, VM, MIGRATE]
    assert (result["changed"], result["msg"]) == (True, "web1 is migrating to demo2")


def test_check_mode_says_how_much_and_how_long(api, client):
    known = {"bytes_done": 0, "bytes_total": 1288490189, "bytes_per_second": 1, "downtime_ms": 0}
    planned = operation("preparing", id="", progress=known, seconds_left=15)
    api.script(MIGRATE, reply({"operation": planned}))
    result = run(client, True)
    assert methods(api) == [LIST, VM, MIGRATE]
    assert api.of(MIGRATE)[0]["dry_run"] is True
    assert result["changed"]
    assert result["msg"] == "web1 would migrate from demo1 to demo2: 1.2 GiB, about 15 s"
    api.script(MIGRATE, reply({"operation": dict(planned, seconds_left=0)}))
    assert run(client, True)["msg"] == "web1 would migrate from demo1 to demo2: 1.2 GiB, duration unknown"


def test_check_mode_of_a_vm_that_an_earlier_task_would_make(api, client):
    api.script(VM, error("not_found", "there is no VM web1", status=404, field="name"))
    result = run(client, True, node="demo2")
    assert (result["changed"], "there is no VM web1" in result["warnings"][0]) == (True, True)
    with pytest.raises(ApiError):
        run(client, node="demo2")


@pytest.mark.parametrize(
    ("state", "words"), [("failed", "failed: no room"), ("cancelled", "was cancelled: no room")]
)
def test_a_move_that_came_to_nothing_fails(api, client, state, words):
    api.script(GET, reply({"operation": operation(state, message="no room")}))
    with pytest.raises(ApiError) as caught:
        run(client)
    result = caught.value.result()
    assert result["msg"] == "web1 stays on demo1: the migration to demo2 " + words
    assert (result["failed"], result["changed"], result["node"]) == (True, False, "demo1")


def test_patience_that_ends_says_that_a_move_was_begun(api, client):
    late = "operation 0000000a was transferring after 1 s"
    api.script(GET, error("deadline_exceeded", late, status=504))
    with pytest.raises(ApiError) as caught:
        run(client, wait_timeout=1)
    result = caught.value.result()
    assert (result["changed"], result["operation"]["id"]) == (True, "0000000a")


def test_default_wait_outlasts_the_longest_call_that_the_api_accepts(api, client):
    late = error("deadline_exceeded", "operation 0000000a was still transferring", status=504)
    api.script(GET, late, reply({"operation": operation()}))
    assert run(client)["msg"] == MOVED
    assert [request["wait_seconds"] for request in api.of(GET)] == [86400, 86400]
