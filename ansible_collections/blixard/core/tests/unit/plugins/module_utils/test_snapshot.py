# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_SNAPSHOT
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._nodes import HEALTH
from ansible_collections.blixard.core.plugins.module_utils._snapshot import (
    CREATE,
    DELETE,
    LIST,
    REVERT,
    WAIT,
    ensure,
)
from ansible_collections.blixard.core.tests.unit.api_server import error, reply
from ansible_collections.blixard.core.tests.unit.values import options, snapshot, vm

AGE = " (the snapshot is 31 days old)"


@pytest.fixture(autouse=True)
def clock(api):
    api.script(HEALTH, reply({"now_ms": snapshot()["created_at_ms"] + 31 * 86_400_000}))


def run(client, check_mode=False, **given):
    return ensure(client, options(VM_SNAPSHOT, name="web1", snapshot="s1", **given), check_mode)


def listed(*snapshots, **more):
    return reply(dict({"snapshots": list(snapshots), "reverting_to": ""}, **more))


def ordered(seen, changed=True, **of_vm):
    return reply({"changed": changed, "snapshot": seen, "vm": vm(**of_vm)})


def methods(api):
    return [request.method for request in api.requests if request.method != HEALTH]


def test_a_new_one_is_taken_and_waited_for(api, client):
    api.script(LIST, listed(snapshot(name="other")))
    api.script(CREATE, ordered(snapshot("creating")))
    api.script(WAIT, ordered(snapshot(memory=True, power="running"), changed=False))
    result = run(client, description="as installed", wait_timeout=7)
    assert api.of(CREATE) == [
        {"name": "web1", "snapshot": "s1", "dry_run": False, "description": "as installed", "disk_only": False}
    ]
    assert api.of(WAIT) == [{"name": "web1", "snapshot": "s1", "timeout_seconds": 7.0}]
    assert (result["changed"], result["snapshot"]["state"]) == (True, "ready")
    assert result["msg"].startswith("snapshot s1 of web1 taken in ")
    assert result["msg"].endswith(" s, with the guest's memory")
    assert result["diff"] == {
        "before": "",
        "after": 'name: "s1"\ndescription: "as installed"\n',
        "before_header": "snapshot s1 of vm web1",
        "after_header": "snapshot s1 of vm web1",
    }


def test_one_that_is_there_is_left_alone(api, client):
    api.script(LIST, listed(snapshot()))
    result = run(client, description="another text")
    assert methods(api) == [LIST]
    assert (result["changed"], result["msg"]) == (False, "snapshot s1 of web1 is already present" + AGE)
    assert "31 days old and has another description" in result["warnings"][0]
    assert result["diff"]["before"] == result["diff"]["after"]


def test_one_that_is_being_taken_is_waited_for(api, client):
    api.script(LIST, listed(snapshot("creating")))
    api.script(WAIT, ordered(snapshot(), changed=False))
    result = run(client)
    assert methods(api) == [LIST, WAIT]
    assert (result["changed"], result["snapshot"]["state"]) == (False, "ready")


def test_one_that_failed_is_taken_again(api, client):
    api.script(LIST, listed(snapshot("failed")))
    api.script(CREATE, ordered(snapshot("creating")))
    api.script(WAIT, ordered(snapshot(), changed=False))
    assert run(client)["changed"]


def test_one_that_is_being_deleted_is_taken_when_it_is_gone(api, client):
    api.script(LIST, listed(snapshot("deleting")))
    api.script(WAIT, ordered(None, changed=False), ordered(snapshot(), changed=False))
    api.script(CREATE, ordered(snapshot("creating")))
    assert run(client)["changed"]
    assert methods(api) == [LIST, WAIT, CREATE, WAIT]


def test_without_wait_nothing_is_waited_for(api, client):
    api.script(LIST, listed())
    api.script(CREATE, ordered(snapshot("creating")))
    result = run(client, wait=False)
    assert methods(api) == [LIST, CREATE]
    assert result["msg"] == "snapshot s1 of web1 is being taken"


def test_what_failed_after_it_was_ordered_says_that_it_was(api, client):
    api.script(LIST, listed())
    api.script(CREATE, ordered(snapshot("creating")))
    api.script(WAIT, error("resource_exhausted", "no space", field="snapshot"))
    with pytest.raises(ApiError) as caught:
        run(client)
    result = caught.value.result()
    assert (result["failed"], result["changed"], result["msg"]) == (
        True,
        True,
        "snapshot: no space",
    )


@pytest.mark.parametrize(
    ("state", "there", "method", "message"),
    [
        ("present", False, CREATE, "snapshot s1 of web1 would be taken"),
        ("absent", True, DELETE, "snapshot s1 of web1 would be deleted"),
        ("reverted", True, REVERT, "web1 would be reverted to s1" + AGE),
    ],
)
def test_check_mode_asks_the_daemon_and_does_not_wait(api, client, state, there, method, message):
    found = snapshot() if there else None
    api.script(LIST, listed(*([found] if there else [])))
    api.script(method, ordered(found))
    result = run(client, True, state=state)
    assert methods(api) == [LIST, method]
    assert api.of(method)[0]["dry_run"] is True
    assert (result["changed"], result["msg"]) == (True, message)
    assert result["diff"]["before"] != result["diff"]["after"]


def test_check_mode_of_one_that_is_being_deleted(api, client):
    api.script(LIST, listed(snapshot("deleting")))
    assert run(client, True)["changed"]
    assert not run(client, True, state="absent")["changed"]
    assert methods(api) == [LIST, LIST]


def test_absent(api, client):
    api.script(LIST, listed(snapshot()))
    api.script(DELETE, ordered(snapshot("deleting")))
    api.script(WAIT, ordered(None, changed=False))
    result = run(client, state="absent")
    assert (result["changed"], result["snapshot"]) == (True, None)
    assert result["msg"].startswith("snapshot s1 of web1 deleted in ")
    assert (result["diff"]["before"], result["diff"]["after"]) == (
        'name: "s1"\ndescription: ""\n',
        "",
    )
    api.script(LIST, listed())
    again = run(client, state="absent")
    assert (again["changed"], again["msg"]) == (False, "snapshot s1 of web1 is already absent")


@pytest.mark.parametrize("at", [LIST, DELETE, WAIT])
def test_one_that_goes_with_its_vm_is_absent(api, client, at):
    api.script(LIST, listed(snapshot()))
    api.script(DELETE, ordered(snapshot("deleting")))
    api.script(WAIT, ordered(None))
    api.script(at, error("not_found", "there is no VM web1", status=404, field="name"))
    result = run(client, state="absent")
    assert (result["changed"], result["snapshot"]) == (at == WAIT, None)


@pytest.mark.parametrize("state", ["present", "reverted"])
def test_a_vm_that_does_not_exist_is_an_error(api, client, state):
    gone = error("not_found", "there is no VM web1", status=404, field="name")
    api.script(LIST, gone)
    with pytest.raises(ApiError) as caught:
        run(client, state=state)
    assert (caught.value.code, caught.value.field) == ("not_found", "name")
    api.script(LIST, gone)
    foreseen = run(client, True, state=state)
    assert (foreseen["changed"], "there is no VM web1" in foreseen["warnings"][0]) == (True, True)


@pytest.mark.parametrize("power", ["as_it_was", "running", "stopped"])
def test_reverted(api, client, power):
    found = snapshot(memory=True, power="running")
    api.script(LIST, listed(found))
    api.script(REVERT, ordered(found, reverting_to="s1"))
    api.script(WAIT, ordered(found, changed=False))
    result = run(client, state="reverted", power=power)
    asked = {} if power == "as_it_was" else {"power": power}
    assert api.of(REVERT) == [dict(name="web1", snapshot="s1", dry_run=False, **asked)]
    assert result["changed"]
    assert result["msg"].startswith("web1 reverted to s1 in ")
    assert result["msg"].endswith(", now running" + AGE)
    after = "running" if power == "as_it_was" else power
    assert result["diff"]["after"] == 'reverted_to: "s1"\npower: "{0}"\n'.format(after)


def test_a_revert_that_is_pending_already_is_waited_for(api, client):
    api.script(LIST, listed(snapshot(), reverting_to="s1"))
    api.script(REVERT, ordered(snapshot(), changed=False, reverting_to="s1"))
    api.script(WAIT, ordered(snapshot(), changed=False))
    result = run(client, state="reverted")
    assert methods(api) == [LIST, REVERT, WAIT]
    assert (result["changed"], result["msg"]) == (False, "web1 was already being reverted to s1" + AGE)


@pytest.mark.parametrize("check_mode", [False, True])
def test_a_snapshot_beyond_max_age_is_taken_again(api, client, check_mode):
    api.script(LIST, listed(snapshot()))
    api.script(DELETE, ordered(snapshot("deleting")))
    api.script(CREATE, ordered(snapshot("creating")))
    api.script(WAIT, ordered(None), ordered(snapshot()))
    assert not run(client, check_mode, max_age="31d")["changed"]
    result = run(client, check_mode, max_age="30d")
    assert methods(api) == [LIST, LIST, DELETE] + ([] if check_mode else [WAIT, CREATE, WAIT])
    assert api.of(DELETE)[0]["dry_run"] is check_mode
    assert result["changed"] and result["msg"].endswith("(the replaced snapshot is 31 days old)")


@pytest.mark.parametrize(
    ("state", "max_age", "message"),
    [("reverted", "2h", "is 31 days old"), ("present", "0", "above 0"), ("absent", "2h", "requires state")],
)
def test_max_age_refuses_before_any_change(api, client, state, max_age, message):
    api.script(LIST, listed(snapshot()))
    with pytest.raises(ApiError, match=message):
        run(client, state=state, max_age=max_age)
    assert set(methods(api)) <= {LIST}
