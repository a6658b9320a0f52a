"""The modules for the trash."""

from __future__ import annotations

from functools import partial

from blixard.client import Client
from tests.collection.modules.conftest import Task
from tests.support.clusters.stray_data import trashed_volume
from tests.support.programs.daemon import DaemonProcess


def test_each_state_is_reached_once(task: Task, daemon: DaemonProcess) -> None:
    with Client(daemon.endpoint) as client:
        entry = trashed_volume(client, daemon.data_dir, "stray")
    assert [listed["name"] for listed in task("trash_info")["entries"]] == ["stray"]
    change = partial(task, "trash", node=entry.node, id=entry.id)
    for state in ("restored", "trashed", "absent"):
        preview, done, repeated = (change(state=state, check=on) for on in (True, False, False))
        assert (preview["changed"], done["changed"], repeated["changed"]) == (True, True, False)
        assert preview["diff"] == done["diff"]
    assert change(state="restored", fails=True)["error"]["code"] == "not_found"
