"""Three real daemons with stand-in hosts, on which playbooks run exactly as they are shipped."""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import yaml

from blixard.client.aio import AsyncClient
from tests.collection.conftest import ROOT
from tests.collection.hosts import Hosts
from tests.collection.test_rolling_migration_live import Cluster, cluster, hosts
from tests.collection.usage.shell import Shell

__all__ = ["cluster", "hosts"]

# Modules, and the commands that they start, reach the daemon of their own host.
PYTHON = """\
#!/bin/sh
BLIXARD_ENDPOINT={endpoint} PYTHONPATH={root}${{PYTHONPATH:+:$PYTHONPATH}} exec {python} "$@"
"""


@pytest.fixture
async def client(cluster: Cluster) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(cluster.endpoints["node1"], timeout=60) as opened:
        yield opened


@pytest.fixture
def shell(cluster: Cluster, hosts: Hosts) -> Shell:
    """In any inventory in its directory, node1 to node3 are the stand-in hosts."""
    group = yaml.safe_load((hosts.root / "hosts.yml").read_text())["blixard"]
    (hosts.root / "host_vars").mkdir()
    for name, endpoint in cluster.endpoints.items():
        python = hosts.root / name / "python"
        python.write_text(PYTHON.format(endpoint=endpoint, root=ROOT, python=sys.executable))
        python.chmod(0o755)
        own = {**group["vars"], **group["hosts"][name], "ansible_python_interpreter": str(python)}
        Path(hosts.root, "host_vars", f"{name}.yml").write_text(yaml.safe_dump(own))
    cluster.may_boot.set()
    return Shell(hosts.root, ANSIBLE_CONNECTION_PLUGINS=str(hosts.root / "connections"))
