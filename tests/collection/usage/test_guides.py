"""The documentation site builds, and the examples of its guides run in the order of reading.

A block with a caption is a file to save; any other block is run by bash.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
import textwrap
from pathlib import Path

import pytest
import yaml

from blixard.client.aio import AsyncClient
from tests.collection.conftest import ROOT
from tests.collection.hosts import Hosts
from tests.collection.test_rolling_migration_live import MIB, NAMES, Cluster, running
from tests.collection.usage.shell import Shell

COLLECTION = ROOT / "ansible_collections/blixard/core"
PAGES = COLLECTION / "docs/docsite/rst"
GUIDES = ("first_cluster", "day_two", "disaster")
BLOCK = re.compile(r"^\.\. code-block:: \S+\n(?:   :caption: (\S+)\n)?\n((?:   .*\n|\n)+)", re.M)
# The stand-in hosts are this machine, where nothing may be installed. tests/system/lab runs the
# real role.
NODE_TASKS = [{"ansible.builtin.assert": {"that": "blixard_wheel_path is file"}}]


class GuideRunner:
    """Follows guides, with local paths and sockets in place of their URLs."""

    def __init__(self, shell: Shell, cluster: Cluster) -> None:
        collection = shutil.copytree(COLLECTION, shell.directory / "source")
        (collection / "roles/node/tasks/main.yml").write_text(yaml.safe_dump(NODE_TASKS))
        self._shell = shell
        self._substitutions = {
            "$CHECKOUT/ansible_collections/blixard/core": str(collection),
            "$CHECKOUT": str(ROOT),
            # pip needs this machine's settings for its package index.
            "pip wheel": f"HOME={Path.home()} pip wheel",
            # This playbook reinstalls hosts. tests/system/lab/test_recover.py runs it.
            "blixard.core.recover ": "blixard.core.recover --syntax-check ",
            **{f"ssh://root@{name}": local for name, local in cluster.endpoints.items()},
        }
        shell.environment |= {k: v for k, v in os.environ.items() if k.startswith("PIP_")}
        shell.environment["ANSIBLE_COLLECTIONS_PATH"] = str(shell.directory / "collections")

    async def follow(self, guide: str) -> None:
        for caption, block in BLOCK.findall((PAGES / f"{guide}.rst").read_text()):
            text = textwrap.dedent(block)
            for written, local in self._substitutions.items():
                text = text.replace(written, local)
            assert not re.search(r"(ssh|https?)://", text), text
            if caption:
                (self._shell.directory / caption).write_text(text)
            else:
                await asyncio.to_thread(self._shell.run, "bash", "-euc", text)
                self._shell.environment.update(re.findall(r"^export (\w+)=(\S+)", text, re.M))


def test_every_guide_and_code_block_is_covered() -> None:
    assert {page.stem for page in PAGES.iterdir()} == set(GUIDES)
    for page in PAGES.iterdir():
        text = page.read_text()
        assert len(BLOCK.findall(text)) == len(re.findall(r"code(?:-block)?::|::$", text, re.M))


@pytest.mark.long
@pytest.mark.timeout(1800)
async def test_the_examples_run(
    cluster: Cluster, client: AsyncClient, hosts: Hosts, shell: Shell
) -> None:
    runner = GuideRunner(shell, cluster)
    first_cluster, day_two, disaster = GUIDES
    (shell.directory / "debian.qcow2").write_bytes(b"1" * MIB)
    await runner.follow(first_cluster)
    assert (await running(client))["web1"] == "node3"

    (shell.directory / "debian-new.qcow2").write_bytes(b"2" * MIB)
    hosts.need_reboot(["node2"])
    await runner.follow(day_two)
    assert hosts.reboots == ["node2"]
    assert (await client.image("debian", version="2")).holders == NAMES
    assert (shell.directory / "blixard.backup").stat().st_size > 0
    assert (await running(client))["web1"] == "node3"

    await cluster._daemons.pop("node3").stop()
    await runner.follow(disaster)
    assert {member.name for member in (await client.members()).members} == {"node1", "node2"}
    assert (await running(client)).keys() == {"web1", "web2"}


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_the_site_links_every_guide_and_module(tmp_path: Path) -> None:
    subprocess.run([ROOT / "scripts/build-site", tmp_path], check=True)
    index = (tmp_path / "index.html").read_text()
    modules = [f"{file.stem}_module" for file in COLLECTION.glob("plugins/modules/*.py")]
    for page in (*GUIDES, *modules):
        assert f"{page}.html" in index
    for built in tmp_path.rglob("*.html"):
        assert "galaxy.ansible.com" not in built.read_text(), built
