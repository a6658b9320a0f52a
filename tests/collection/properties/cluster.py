"""Three daemons in this process, and the ways to change them: tasks, commands and playbooks."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from threading import Thread
from typing import Any

import jinja2
import pytest
import yaml
from msgspec.structs import replace

from blixard.cli.main import main
from blixard.config.settings import Settings
from blixard.model.replicated.members import MemberRole
from blixard.state.cluster import ClusterState
from blixard.state.ha.requirements import fencing_blocker
from tests.collection import test_rolling_migration_live as live
from tests.collection.action_plugins import run_task
from tests.collection.properties.settings import Snapshot, snapshot
from tests.collection.test_rolling_migration_live import settings as node_settings
from tests.support.clusters.busy_machine import DEADLINE_SECONDS, tolerate_load
from tests.support.programs.daemon import scratch_directory
from tests.support.vm.archives import pack_tar
from tests.support.vm.ovf import ovf_text

Result = dict[str, Any]
ROOT = "/SITE"
"""Stands for a cluster's own directory in options, commands, results and snapshots."""
_OMIT = object()
_JINJA = jinja2.Environment(undefined=jinja2.StrictUndefined)


class Site:
    """A running cluster, for blocking callers."""

    def __init__(self, cluster: live.Cluster, loop: asyncio.AbstractEventLoop) -> None:
        self._cluster, self._loop = cluster, loop
        self.root, self.endpoint = cluster.root, cluster.endpoints["node1"]

    def task(self, module: str, options: Mapping[str, Any], *, check: bool = False) -> Result:
        arguments = _replaced(options, ROOT, self.root)
        result = run_task(
            module, check=check, endpoint=self.endpoint, timeout=DEADLINE_SECONDS, **arguments
        )
        return dict(_replaced(result, self.root, ROOT))

    def apply(self, module: str, **options: Any) -> Result:
        """Run a task that must succeed."""
        result = self.task(module, options)
        assert not result.get("failed"), (module, options, result["msg"])
        return result

    def command(self, words: Sequence[str]) -> int:
        """Run the CLI, and return its exit code.

        The output stays in pytest's capture. The daemons' threads log to sys.stdout, and replacing
        that object during a print can crash the interpreter.
        """
        return main(["--endpoint", self.endpoint, *_replaced(words, ROOT, self.root)])

    def play(
        self, text: str, variables: Mapping[str, Any], *, check: bool = False
    ) -> dict[str, Result]:
        """Run an exported playbook without its assertions, and return the result of each task."""
        facts, results = {**variables, "omit": _OMIT}, {}
        for task in yaml.safe_load(text)[0]["tasks"]:
            action = next(key for key in task if "." in key)
            if action == "ansible.builtin.set_fact":
                facts |= _evaluated(task[action], facts)
            elif module := action.partition("blixard.core.blixard_")[2]:
                result = self.task(module, _evaluated(task[action], facts), check=check)
                results[task["name"]] = facts[task.get("register", "_")] = result
                if result.get("failed") and not check:
                    break
        return results

    def snapshot(self) -> Snapshot:
        runtime = self._cluster._daemons["node1"].runtime
        assert runtime is not None
        found = snapshot(runtime.node_ctx.state, runtime.node_ctx.secrets)
        return dict(_replaced(found, self.root, ROOT))

    def until(self, predicate: Callable[[ClusterState], bool]) -> None:
        asyncio.run_coroutine_threadsafe(self._cluster.until(predicate), self._loop).result()


def outcome(result: Result) -> str:
    return "failed" if result.get("failed") else "changed" if result["changed"] else "ok"


@contextmanager
def empty_site() -> Iterator[Site]:
    """Run a cluster whose directory has the files and pool directories that the tasks name."""
    loop = asyncio.new_event_loop()
    thread = Thread(target=loop.run_forever)
    with scratch_directory() as root, pytest.MonkeyPatch.context() as patch:
        patch.setattr(live, "settings", _node_settings)
        tolerate_load(patch)
        _write_sources(root)
        cluster = live.Cluster(root)
        thread.start()
        try:
            asyncio.run_coroutine_threadsafe(cluster.start(MemberRole.VOTER), loop).result()
            site = Site(cluster, loop)
            site.until(lambda state: not any(fencing_blocker(state, name) for name in live.NAMES))
            yield site
        finally:
            asyncio.run_coroutine_threadsafe(cluster.stop(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()


def _node_settings(root: Path, name: str, **options: object) -> Settings:
    created = node_settings(root, name, **options)
    labels = {"disk": "hdd" if name == "node3" else "ssd"}
    # The bucket's file does not exist, so a run of the off-site copy contacts no server.
    backup = replace(created.backup, buckets={"offsite": str(root / "offsite.toml")})
    return replace(created, node=replace(created.node, labels=labels), backup=backup)


def _write_sources(root: Path) -> None:
    for pool in ("fast", "nfs", "spare"):
        (root / pool).mkdir()
    for image in ("base", "disc", "imported"):
        (root / image).write_bytes(image.encode().ljust(2**20))
    (root / "motd").write_text("Welcome")
    disk = (root / "imported").read_bytes()
    (root / "old.ova").write_bytes(pack_tar(("old.ovf", ovf_text("").encode()), ("d1.img", disk)))


def _replaced(value: object, old: str | Path, new: str | Path) -> Any:
    return json.loads(json.dumps(value).replace(str(old), str(new)))


def _evaluated(options: Mapping[str, Any], facts: Mapping[str, Any]) -> dict[str, Any]:
    values = dict(options)
    for name, value in options.items():
        if isinstance(value, str) and value.startswith("{{"):
            values[name] = _JINJA.compile_expression(value[2:-2], undefined_to_none=False)(facts)
    return {name: value for name, value in values.items() if value is not _OMIT}
