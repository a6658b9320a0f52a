"""blixard_image_replica."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from tests.collection.modules.conftest import Task


def test_only_a_replica_that_exists_is_removed(task: Task, tmp_path: Path) -> None:
    remove = partial(task, "image_replica", name="old", version="1", node="n1", state="absent")
    assert not remove(check=True)["changed"]
    assert not remove()["changed"]

    (disk := tmp_path / "old.img").write_bytes(b"\1" * 4096)
    task("image", name="old", version="1", path=str(disk))
    assert remove(check=True)["changed"]
    assert "typo" in remove(fails=True, node="typo")["msg"]
