# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.module_utils._argspec import VOLUME
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._volume import ensure
from ansible_collections.blixard.core.tests.unit.api_server import error, reply
from ansible_collections.blixard.core.tests.unit.values import options

APPLY, GET = "VolumeService/ApplyVolume", "VolumeService/GetVolume"


def volume(state="ready", **changes):
    return dict({"name": "data", "size_mib": 8, "state": state, "message": ""}, **changes)


def applied(changed=True, seen=None, **changes):
    shown = {"changed": changed, "before": "", "after": "name: data\n", "actions": []}
    return dict(shown, volume=seen, **changes)


def run(client, check_mode=False, **given):
    return ensure(client, options(VOLUME, name="data", **given), check_mode)


def test_what_the_daemon_warns_of_is_passed_on(api, client):
    said = ["tenant acmee is new, and has no quota"]
    api.script(APPLY, reply(applied(True, volume(), warnings=said)))
    api.script(GET, reply({"volume": volume()}))
    assert run(client, size="8MiB", tenant="acmee")["warnings"] == said


def test_a_volume_is_made_and_waited_for(api, client):
    api.script(APPLY, reply(applied(True, volume("creating"), actions=["create"])))
    api.script(GET, reply({"volume": volume()}))
    result = run(client, size="8MiB", wait_timeout=7)
    assert api.of(APPLY) == [{"name": "data", "absent": False, "dry_run": False, "size_mib": 8}]
    assert api.of(GET) == [{"name": "data", "wait_seconds": 7.0}]
    assert (result["changed"], result["msg"]) == (True, "data created")
    assert result["volume"]["state"] == "ready"
    assert result["diff"]["after"] == "name: data\n"


def test_check_mode_asks_for_a_plan_and_waits_for_nothing(api, client):
    api.script(APPLY, reply(applied(True, volume(), actions=["grow"])))
    result = run(client, True, size=16)
    assert api.of(APPLY)[0]["dry_run"] is True
    assert len(api.requests) == 1
    assert result["msg"] == "data would be grown"


def test_without_wait_nothing_is_waited_for(api, client):
    api.script(APPLY, reply(applied(True, volume("creating"), actions=["create"])))
    assert run(client, size=8, wait=False)["volume"]["state"] == "creating"
    assert len(api.requests) == 1


def test_a_deleted_volume_is_waited_for_until_it_is_gone(api, client):
    api.script(APPLY, reply(applied(True, volume("deleting"), actions=["delete"])))
    api.script(GET, error("not_found", "there is no volume data", 404))
    result = run(client, state="absent", size=8)
    assert "size_mib" not in api.of(APPLY)[0]
    assert (result["volume"], result["msg"]) == (None, "data deleted")


@pytest.mark.parametrize(
    ("state", "seen", "text"),
    [
        ("absent", None, "data is already absent"),
        ("present", volume(), "data is already up to date"),
    ],
)
def test_what_is_so_already_is_said(api, client, state, seen, text):
    api.script(APPLY, reply(applied(False, seen)))
    api.script(GET, reply({"volume": seen}))
    result = run(client, state=state)
    assert (result["changed"], result["msg"]) == (False, text)


def test_a_volume_that_failed_fails_the_task_with_what_was_done(api, client):
    api.script(APPLY, reply(applied(True, volume("creating"), actions=["create"])))
    api.script(GET, reply({"volume": volume("failed", message="no space")}))
    with pytest.raises(ApiError, match="no space") as caught:
        run(client, size=8)
    assert caught.value.partial["changed"] is True


def test_a_size_that_is_none_is_named(client):
    with pytest.raises(ApiError) as caught:
        run(client, size="8 MB")
    assert caught.value.field == "size"
