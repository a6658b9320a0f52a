"""The module blixard_offsite_copy, and buckets in the other backup modules."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from blixard.client import Client
from tests.collection.modules.conftest import result_of
from tests.conftest import Daemons
from tests.support.storage.s3 import Bucket, s3_server


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_a_copy_is_set_run_exported_and_deleted_idempotently(
    daemons: Daemons, tmp_path: Path
) -> None:
    with s3_server("radosgw") as endpoint:
        file = Bucket(endpoint, locked=True).write_file(tmp_path / "offsite.toml")
        daemon = daemons(
            settings={"backup.stores": f"nas={tmp_path}/nas", "backup.buckets": f"offsite={file}"}
        )
        daemon.start()
        task = partial(result_of, endpoint=daemon.endpoint)
        copy = partial(task, "offsite_copy", name="offsite")
        (tmp_path / "image").write_bytes(bytes(2**20))
        task("image", name="tiny", path=str(tmp_path / "image"))
        task("vm", name="web1", image="tiny", state="stopped")
        for store in ("nas", "offsite"):
            initialize = partial(task, "backup", state="initialized", store=store)
            assert [initialize(check=on)["changed"] for on in (True, False, True)] == [1, 1, 0]
        task("backup", name="web1")

        wanted = {"every": "6h", "keep": {"daily": 7}, "lock_days": 2, "paused": True}
        assert copy(fails=True, **wanted)["msg"].startswith("allow_unencrypted: ")
        wanted["allow_unencrypted"] = True
        planned = copy(check=True, **wanted)
        assert copy(**wanted)["diff"] == planned["diff"]
        assert (planned["changed"], copy(**wanted)["changed"], copy()["changed"]) == (1, 0, 0)
        assert copy(lock_days=99999, fails=True)["msg"].startswith("lock_days: 99999")
        assert "buckets: offsite" in copy(name="typo", fails=True)["msg"]
        assert [copy(state="synchronized")["changed"] for _ in range(2)] == [True, False]
        found = task("backup_info", store="offsite", include=["backups", "buckets"])
        assert found["msg"] == "1 backup, 1 bucket"
        assert found["buckets"][0]["offsite_copy"]["run"]["result"]["locked_until_ms"]
        with Client(daemon.endpoint) as client:
            exported = client.export_playbook().playbook.partition("blixard_offsite_copy:")[2]
        for line in ("name: offsite", "every: 6h", "daily: 7", "lock_days: 2", "paused: true"):
            assert line in exported
        gone = [copy(state="absent", check=on)["changed"] for on in (True, False, False)]
        assert gone == [True, True, False]
