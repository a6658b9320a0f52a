"""The export of a cluster whose VMs got their placement rules and pools over time."""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path
from random import Random

import pytest

from tests.collection.conftest import Play
from tests.collection.export.test_round_trip import lint
from tests.collection.properties.cluster import ROOT, Site, empty_site
from tests.collection.properties.rebuild import export, rebuild_faults
from tests.collection.test_rolling_migration_live import NAMES

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]
SMALL = {"image": "base:1", "memory": 64}


def prepare(site: Site) -> None:
    site.apply("image", name="base", path=f"{ROOT}/base")
    pool = partial(site.apply, "pool", plain_directory=True, quotas={"*": "1GiB"})
    pool(name="fast", path=f"{ROOT}/fast", nodes=["node1"])
    site.apply("network", name="lan", bridge="br0", nodes=["node2"])


def test_dependent_and_violating_vms_are_rebuilt(play: Play, tmp_path: Path) -> None:
    playbook = tmp_path / "site.yml"

    def run(site: Site, *arguments: str) -> str:
        playbook.write_text(exported.playbook.replace(ROOT, str(site.root)))
        variables = f"image_base_1_path={site.root}/base vm_t1_user_data=''"
        done = play(
            playbook,
            "-e",
            variables,
            *arguments,
            BLIXARD_ENDPOINT=site.endpoint,
            ANSIBLE_STDOUT_CALLBACK="default",
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    with empty_site() as site:
        prepare(site)
        vm = partial(site.apply, "vm", **SMALL)
        vm(name="t2", pool="fast", placement={"together": ["t"]})
        vm(name="t1", placement={"together": ["t"]}, user_data="#cloud-config\n{}\n")
        for name in ("a1", "a2"):
            vm(name=name, node="node1", state="started")
            vm(name=name, placement={"apart": ["a"]})
        exported = export(site)
        assert re.fullmatch("the placement rules .*: a1, a2", *exported.warnings)
        assert "changed=0" in run(site)
        site.apply(
            "cluster",
            placement={"memory_overcommit": 0.001, "host_memory": "0", "cpu_overcommit": 0.001},
        )
        assert "exceed the capacity limits" in export(site).warnings[-1]
    with empty_site() as site:
        run(site, "--check")
        run(site)
        assert site.snapshot() == {
            k: v for k, v in exported.snapshot.items() if "user_data" not in k
        }
    lint(playbook)


@pytest.mark.parametrize("run", range(3))
def test_random_placements_are_rebuilt(run: int, request: pytest.FixtureRequest) -> None:
    random = Random(f"{request.config.getoption('--seed')}/{run}")
    edits = [
        *({"placement": {"apart": [group]}} for group in "ab"),
        *({"placement": {"together": [group]}} for group in "cd"),
        {"placement": {"apart": ["a"], "together": ["c"]}},
        {"placement": {"apart": ["b"], "node_labels": {"disk": "hdd"}}},
        {"pool": "fast"},
        {"nics": [{"network": "lan"}]},
        {"disks": [{"volume": "docs", "size": 1, "read_only": True}]},
    ]
    with empty_site() as site:
        prepare(site)
        for name in (f"vm{number}" for number in range(10)):
            site.apply("vm", name=name, node=random.choice(NAMES), **SMALL)
            if random.random() < 0.7:
                site.apply("vm", name=name, node="*")
            for edit in random.sample(edits, 3):
                site.task("vm", {"name": name, **edit})  # The VM's node may refuse the edit.
        exported = export(site)
    assert not rebuild_faults(exported)
