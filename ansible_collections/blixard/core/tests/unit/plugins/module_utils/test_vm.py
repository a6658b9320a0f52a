# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM, VM_INFO
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._vm import ensure, info
from ansible_collections.blixard.core.tests.unit.api_server import error, reply
from ansible_collections.blixard.core.tests.unit.values import applied, options, vm, waited

APPLY, WAIT, GET = "VmService/ApplyVm", "VmService/WaitVm", "VmService/GetVmStatus"
LIST = "VmService/ListVms"


def run(client, check_mode=False, **given):
    return ensure(client, options(VM, name="web1", **given), check_mode)


def test_only_the_options_given_are_sent(api, client):
    api.script(APPLY, reply(applied(False, vm())))
    run(client, state="started")
    run(
        client,
        memory="2GiB",
        disk=512,
        firmware="uefi",
        graphics="vnc",
        max_vcpus=8,
        max_memory="4GiB",
        vcpus=2,
        labels={"tier": 1},
        nics=[{"mac": "52:54:00:00:00:01"}, {"network": "nat", "address": "192.168.147.10"}],
        user_data="#!/bin/sh\n",
        description="",
        stop_timeout=5,
        force=True,
    )
    assert api.of(APPLY)[0] == {
        "spec": {"name": "web1"},
        "update_mask": [],
        "state": "started",
        "dry_run": False,
        "force": False,
    }
    full = api.of(APPLY)[1]
    assert full["spec"] == {
        "name": "web1",
        "memory_mib": 2048,
        "disk_mib": 512,
        "firmware": "uefi",
        "graphics": "vnc",
        "max_vcpus": 8,
        "max_memory_mib": 4096,
        "vcpus": 2,
        "labels": {"tier": "1"},
        "nics": [
            {"network": "user", "mac": "52:54:00:00:00:01"},
            {"network": "nat", "mac": "", "address": "192.168.147.10"},
        ],
        "user_data": "#!/bin/sh\n",
        "description": "",
    }
    assert sorted(full["update_mask"]) == sorted(set(full["spec"]) - {"name"})
    assert (full["force"], full["stop_timeout_seconds"]) == (True, 5)


@pytest.mark.parametrize(
    ("code", "field", "given"),
    [
        ("not_found", "spec.image", {"image": "tiny:1"}),
        ("not_found", "spec.disks[0].volume", {"disks": [{"volume": "data"}]}),
        ("not_found", "clone_of", {"clone_of": "web0"}),
        ("invalid_argument", "spec.image", {"state": "started"}),
    ],
)
def test_check_mode_foresees_what_earlier_tasks_bring(api, client, code, field, given):
    api.script(APPLY, error(code, "it is not there", field=field))
    api.script("VmService/GetVmStatus", error("not_found", "no VM web1", status=404))
    result = run(client, check_mode=True, **given)
    assert (result["changed"], result["vm"]["spec"]["name"]) == (True, "web1")
    assert field.replace("spec.", "") + ": it is not there" in result["warnings"][0]
    with pytest.raises(ApiError, match="it is not there"):
        run(client, **given)


@pytest.mark.parametrize(
    ("code", "field"), [("not_found", "on_node"), ("invalid_argument", "spec.image")]
)
def test_check_mode_fails_where_no_task_could_help(api, client, code, field):
    api.script(APPLY, error(code, "it is wrong", field=field))
    with pytest.raises(ApiError, match="it is wrong"):
        run(client, check_mode=True, image="TINY")


def test_disks_and_disc_are_sent_whole(api, client):
    api.script(APPLY, reply(applied(False, vm())))
    disks = [{"volume": "data", "size": "1GiB"}, {"volume": "log", "read_only": True}]
    run(client, disks=disks, cdrom="")
    request = api.of(APPLY)[0]
    assert request["spec"] == {
        "name": "web1",
        "disks": [
            {"volume": "data", "size_mib": 1024, "read_only": False},
            {"volume": "log", "size_mib": 0, "read_only": True},
        ],
        "cdrom": "",
    }
    assert sorted(request["update_mask"]) == ["cdrom", "disks"]
    with pytest.raises(ApiError) as caught:
        run(client, disks=[{"volume": "data", "size": "1 GB"}])
    assert caught.value.field == "disks[0].size"


def test_a_clone_and_a_new_name_are_asked_for_by_name(api, client):
    api.script(APPLY, reply(applied(True, vm("creating"), actions=["clone", "start"])))
    api.script(WAIT, reply(waited(vm())))
    result = run(client, state="started", clone_of="web0")
    assert api.of(APPLY)[0]["clone_of"] == "web0"
    assert "new_name" not in api.of(APPLY)[0]
    assert result["msg"].startswith("web1 cloned and started on demo1 in ")


def test_what_is_renamed_is_waited_for_under_its_new_name(api, client):
    renamed = applied(True, vm("starting"), actions=["rename", "start"])
    api.script(APPLY, reply(renamed))
    api.script(WAIT, reply(waited(vm())))
    result = run(client, state="started", new_name="shop")
    assert api.of(APPLY)[0]["spec"]["name"] == "web1"
    assert api.of(APPLY)[0]["new_name"] == "shop"
    assert api.of(WAIT)[0]["name"] == "shop"
    assert result["msg"].startswith("shop renamed and started on demo1 in ")
    assert result["diff"]["before_header"] == "vm web1"
    assert result["diff"]["after_header"] == "vm shop"


def test_a_rename_is_only_planned_in_check_mode(api, client):
    api.script(APPLY, reply(applied(True, vm(), actions=["rename"])))
    assert run(client, True, new_name="shop")["msg"] == "web1 would be renamed"
    api.script(APPLY, reply(applied(False, vm())))
    assert run(client, new_name="shop")["msg"] == "shop is already up to date"
    api.script(APPLY, reply(applied(False, vm())))
    assert run(client, True, new_name="shop")["msg"] == "shop is already up to date"


def test_a_vm_is_moved_to_another_tenant_in_one_call(api, client):
    action = "move to tenant acme with volume data"
    api.script(APPLY, reply(applied(True, vm(), actions=[action])))
    result = run(client, tenant="lab", new_tenant="acme")
    assert (api.of(APPLY)[0]["tenant"], api.of(APPLY)[0]["new_tenant"]) == ("lab", "acme")
    assert result["msg"].startswith("web1 transferred to tenant acme in ")


def test_a_started_vm_is_waited_for_and_reported(api, client):
    api.script(APPLY, reply(applied(True, vm("stopped"), actions=["create", "start"])))
    api.script(WAIT, reply(waited(vm("running"))))
    result = run(client, state="started", wait_timeout=7)
    assert api.of(WAIT) == [
        {"name": "web1", "conditions": ["running"], "console_text": "", "timeout_seconds": 7.0}
    ]
    assert result["msg"].startswith("web1 started on demo1 in ")
    assert (result["changed"], result["waited"]) == (True, 0.6)
    assert result["vm"]["status"]["state"] == "running"
    assert result["diff"]["after"] == "name: web1\n"


@pytest.mark.parametrize(
    ("state", "seen", "wait_for"),
    [
        ("started", vm("running"), None),
        ("stopped", vm("stopped"), ["stopped"]),
        ("paused", vm("paused"), ["paused"]),
        ("present", vm("paused"), ["defined"]),
        ("started", vm("running", status={"addresses": ["10.0.2.15"]}), ["address"]),
        ("absent", None, ["absent"]),
        ("started", vm("running", status={"agent_connected": True}), ["agent"]),
    ],
)
def test_what_already_holds_is_not_waited_for(api, client, state, seen, wait_for):
    api.script(APPLY, reply(applied(False, seen)))
    run(client, state=state, wait_for=wait_for)
    assert len(api.requests) == 1


@pytest.mark.parametrize(
    ("state", "seen", "wait_for", "conditions"),
    [
        ("started", "starting", None, ["running"]),
        ("started", "running", ["address"], ["running", "address"]),
        ("started", "running", ["running", "address"], ["running", "address"]),
        ("stopped", "running", None, ["stopped"]),
        ("paused", "running", None, ["paused"]),
        ("restarted", "starting", None, ["running"]),
        ("present", "creating", None, ["defined"]),
        ("present", "failed", None, ["defined"]),
        ("absent", "deleting", None, ["absent"]),
        ("started", "running", ["agent"], ["running", "agent"]),
    ],
)
def test_what_does_not_hold_yet_is_waited_for(api, client, state, seen, wait_for, conditions):
    api.script(APPLY, reply(applied(True, vm(seen))))
    api.script(WAIT, reply(waited(None if state == "absent" else vm())))
    run(client, state=state, wait_for=wait_for)
    assert [request["conditions"] for request in api.of(WAIT)] == [conditions]


def test_console_text_is_always_asked_for(api, client):
    api.script(APPLY, reply(applied(False, vm("running"))))
    api.script(WAIT, reply(waited(vm(), "\x1b[32mREADY 7f3a9c\x1b[0m\r", 3400)))
    result = run(client, state="started", wait_for_console="READY 7f3a9c")
    assert api.of(WAIT)[0]["conditions"] == ["running", "console"]
    assert api.of(WAIT)[0]["console_text"] == "READY 7f3a9c"
    assert result["msg"] == "console printed READY 7f3a9c after 3.4 s"
    assert not result["changed"]


def test_check_mode_asks_for_a_plan_and_waits_for_nothing(api, client):
    api.script(APPLY, reply(applied(True, None, actions=["create", "start"])))
    result = run(client, True, state="started", wait_for_console="READY")
    assert api.of(APPLY)[0]["dry_run"] is True
    assert len(api.requests) == 1
    assert result["msg"] == "web1 would be started"
    assert result["changed"]


def test_without_wait_the_report_promises_nothing(api, client):
    api.script(APPLY, reply(applied(True, vm("starting"), actions=["start"])))
    result = run(client, state="started", wait=False)
    assert len(api.requests) == 1
    assert result["msg"] == "web1 is being started on demo1"


@pytest.mark.parametrize(
    ("given", "reply_changes", "text"),
    [
        ({}, {"changed": False}, "web1 is already up to date"),
        ({}, {"actions": ["update vcpus", "restart"]}, "web1 updated and restarted on demo1 in"),
        ({}, {"before": "name: web1\n"}, "web1 changed on demo1 in"),
        ({}, {}, "web1 created on demo1 in"),
        ({"state": "stopped"}, {"vm": vm("stopped"), "actions": ["stop"]}, "web1 stopped on"),
        ({"state": "absent"}, {"vm": None, "actions": ["delete"]}, "web1 deleted in"),
        ({"state": "paused"}, {"vm": vm("paused"), "actions": ["pause"]}, "web1 paused on"),
        ({"state": "started"}, {"actions": ["resume"]}, "web1 resumed on"),
        ({"state": "restarted"}, {"actions": ["restart"]}, "web1 restarted on"),
        ({"state": "absent"}, {"vm": None, "changed": False}, "web1 is already absent"),
    ],
)
def test_reports(api, client, given, reply_changes, text):
    api.script(APPLY, reply(dict(applied(True, vm()), **reply_changes)))
    assert run(client, **given)["msg"].startswith(text)


@pytest.mark.parametrize("field, is_said", [("vcpus", True), ("labels", False)])
def test_a_pending_restart_is_said_by_the_task_that_causes_it(api, client, field, is_said):
    pending = {"reboot_required": True, "restart_fields": ["vcpus"]}
    api.script(APPLY, reply(applied(True, vm(), actions=["update " + field], **pending)))
    result = run(client)
    assert result["msg"].endswith("; the change of vcpus takes effect at the next start") is is_said
    assert (result["reboot_required"], result["restart_fields"]) == (True, ["vcpus"])


def test_warnings_about_user_data_are_passed_on(api, client):
    api.script(APPLY, reply(applied(True, vm(), actions=["update user_data"], warnings=["line 3: a tab"])))
    result = run(client, user_data="#cloud-config\n")
    assert result["warnings"] == ["line 3: a tab"]


def test_a_wait_that_times_out_names_the_reason_of_a_pending_change(api, client):
    change = {"state": "waiting", "fields": ["nics"], "reason": "no lease yet"}
    api.script(APPLY, reply(applied(True, vm(), actions=["update nics"])))
    api.script(WAIT, error("deadline_exceeded", "not reached", status=504))
    api.script(GET, reply({"vm": vm(status={"pending_changes": [change]})}))
    with pytest.raises(ApiError, match="no lease yet"):
        run(client, state="started", wait_timeout=2, wait_for_console="READY")


def test_the_move_of_a_volume_is_not_reported_as_a_move_of_the_vm(api, client):
    api.script(APPLY, reply(applied(True, vm(), actions=["move volume data to node demo1", "update disks"])))
    assert run(client)["msg"].startswith("web1 updated on ")


def test_a_wait_that_times_out_says_what_was_seen_and_where_to_look(api, client):
    api.script(APPLY, reply(applied(True, vm("starting"), actions=["start"])))
    api.script(WAIT, error("deadline_exceeded", "not reached", status=504))
    api.script(GET, reply({"vm": vm("failed", status={"message": "no bootable device"})}))
    with pytest.raises(ApiError) as caught:
        run(client, state="started", wait_timeout=2, wait_for_console="READY")
    assert str(caught.value) == (
        "after 2 s web1 is failed on demo1 (no bootable device); waited for running and "
        "'READY' on the console. Check its console: blixard console web1"
    )
    result = caught.value.result()
    assert (result["failed"], result["changed"]) == (True, True)
    assert result["actions"] == ["start"]


def test_a_vm_gone_before_the_wait_is_absent(api, client):
    api.script(APPLY, reply(applied(True, vm("deleting"), actions=["delete"])))
    api.script(WAIT, error("not_found", "no VM web1", status=404))
    result = run(client, state="absent")
    assert (result["vm"], result["changed"]) == (None, True)


def test_a_vm_gone_while_it_should_run_is_an_error(api, client):
    api.script(APPLY, reply(applied(True, vm("starting"))))
    api.script(WAIT, error("not_found", "no VM web1", status=404))
    with pytest.raises(ApiError, match="no VM web1"):
        run(client, state="started")


def test_a_conflict_is_tried_again_as_a_new_call(api, client):
    conflict = error("conflict", "revision 4 is gone", status=409)
    api.script(APPLY, conflict, reply(applied(True, vm())))
    assert run(client)["changed"]
    ids = {request.headers["Blixard-Request-Id"] for request in api.requests}
    assert len(ids) == 2
    api.script(APPLY, conflict)
    with pytest.raises(ApiError, match="revision 4 is gone"):
        run(client)
    assert len(api.requests) == 5


@pytest.mark.parametrize(
    ("given", "field"),
    [
        ({"wait": False, "wait_for": ["address"]}, "wait_for"),
        ({"wait": False, "wait_for_console": "x"}, "wait_for_console"),
        ({"wait_for": ["console"]}, "wait_for"),
        ({"state": "absent", "wait_for_console": "x"}, "wait_for"),
        ({"state": "started", "wait_for": ["stopped"]}, "wait_for"),
        ({"state": "stopped", "wait_for": ["address"]}, "wait_for"),
        ({"state": "present", "wait_for": ["absent"]}, "wait_for"),
        ({"memory": "512MB"}, "memory"),
        ({"disk": "0.3MiB"}, "disk"),
        ({"max_memory": "much"}, "max_memory"),
        ({"labels": {"a": True}}, "labels.a"),
    ],
)
def test_options_that_make_no_sense_are_refused_before_any_call(api, client, given, field):
    with pytest.raises(ApiError) as caught:
        run(client, **given)
    assert (caught.value.code, caught.value.field) == ("invalid_argument", field)
    assert api.requests == []


def test_the_specification_of_an_absent_vm_is_not_sent(api, client):
    api.script(APPLY, reply(applied(False, None)))
    run(client, state="absent", vcpus=2, memory="1GiB")
    assert api.of(APPLY)[0]["spec"] == {"name": "web1"}
    assert api.of(APPLY)[0]["update_mask"] == []


def test_info_lists_with_the_filters_of_the_api(api, client):
    api.script(LIST, reply({"vms": [vm()]}))
    result = info(client, options(VM_INFO, node="demo1", labels={"tier": "web"}))
    assert api.of(LIST) == [{"node": "demo1", "labels": {"tier": "web"}}]
    assert (result["vms"], result["changed"], result["msg"]) == ([vm()], False, "1 VM")


@pytest.mark.parametrize(
    ("given", "count"),
    [
        ({}, 1),
        ({"node": "demo1", "labels": {"tier": "web"}}, 1),
        ({"node": "demo2"}, 0),
        ({"labels": {"tier": "db"}}, 0),
    ],
)
def test_info_by_name_is_one_keyed_look_up(api, client, given, count):
    api.script(GET, reply({"vm": vm()}))
    assert len(info(client, options(VM_INFO, name="web1", **given))["vms"]) == count
    assert [request.method for request in api.requests] == [GET]


def test_info_of_no_such_vm_is_empty(api, client):
    api.script(GET, error("not_found", "no VM web1", status=404))
    assert info(client, options(VM_INFO, name="web1"))["vms"] == []


def test_check_mode_says_where_a_new_vm_would_go_and_why(api, client):
    nodes = [
        {"node": "demo2", "verdict": "chosen", "reason": ""},
        {"node": "demo1", "verdict": "refused", "reason": "it is drained"},
    ]
    api.script(APPLY, reply(applied(True, vm(node="demo2"), actions=["create"], nodes=nodes)))
    api.script("VmService/GetVmStatus", error("not_found", "there is no VM web1"))
    result = run(client, True, image="tiny:1", placement={"apart": ["web"], "node_labels": {"ssd": 1}})
    assert result["msg"] == "web1 would be created on demo2"
    assert result["diff"]["prepared"] == "demo2 is selected for web1\ndemo1 cannot host web1: it is drained"
    assert api.of(APPLY)[0]["spec"]["placement"] == {
        "apart": ["web"],
        "together": [],
        "prefer_apart": [],
        "prefer_together": [],
        "node_labels": {"ssd": "1"},
    }
