"""Usage on lab hosts: a real guest's history, and the dashboards' queries in a real Prometheus."""

from __future__ import annotations

import json
import re
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import groupby
from pathlib import Path
from typing import Any

import pytest
import yaml

from blixard.model.cluster import Role
from blixard.model.vm import NicSpec, Power, VmSpec, WaitCondition
from tests.daemon.cluster.test_cluster import free_address
from tests.hypervisor.hosts import writing_boot_sector
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.dashboards import DASHBOARDS, Query, panel_queries, variable_queries
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

VM = "writer"
WAIT_SECONDS = 180


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabEnvironment]:
    """A lab whose guest has written to its disk on node1, and has then migrated to node2."""
    disk = tmp_path_factory.mktemp("image") / "writer.img"
    disk.write_bytes(writing_boot_sector())
    with lab_environment("pytest-usage") as lab:
        client = lab.client()
        client.upload_image(disk, VM, "1")
        spec = VmSpec(name=VM, image=VM, memory_mib=64, disk_mib=16, nics=(NicSpec(network="nat"),))
        client.create_vm(spec, power=Power.RUNNING, on_node="node1")
        client.wait_vm(VM, [WaitCondition.RUNNING])
        wait_until(lambda: len(client.vm_usage(VM).points) > 1, "node1 has samples", WAIT_SECONDS)
        lab.migrate(client.vm(VM), "node2")
        wait_until(
            lambda: client.vm_usage(VM).points[-1].node == "node2",
            "node2 has a sample",
            WAIT_SECONDS,
        )
        yield lab


def test_the_history_of_a_real_guest_covers_both_hosts(env: LabEnvironment) -> None:
    history = env.client().vm_usage(VM)
    assert [node for node, _ in groupby(point.node for point in history.points)] == [
        "node1",
        "node2",
    ]
    on_source = [point for point in history.points if point.node == "node1"]
    assert all(point.memory_used_bytes for point in history.points)
    for measure in ("cpu_percent", "disk_write_bytes_per_second"):
        assert any(getattr(point, measure) for point in on_source), measure
    hosts = env.client().list_usage().hosts
    assert [host.node for host in hosts] == ["node1", "node2", "node3"]
    assert all(host.network_receive_bytes_per_second for host in hosts)
    assert re.search(rf"^ {VM} +node2 ", env.first.run("blixard", "top"), re.M)


@contextmanager
def prometheus(env: LabEnvironment, directory: Path) -> Iterator[str]:
    """Scrape the lab as the monitoring guide describes, and yield the server's address."""
    subprocess.run([ROOT / "scripts/api-tools", "prometheus"], check=True)
    guide = (ROOT / "docs/operations/monitoring.md").read_text()
    (job,) = yaml.safe_load(re.findall(r"```yaml\n(.*?)```", guide, re.S)[0])["scrape_configs"]
    job["static_configs"] = [{"targets": [f"{host.address}:8001" for host in env.hosts.values()]}]
    job["scrape_interval"] = "5s"
    (directory / "prometheus.yml").write_text(yaml.safe_dump({"scrape_configs": [job]}))
    (directory / "blixard.token").write_text(env.client().create_token("prometheus", Role.METRICS))
    (directory / "ca.pem").write_text(Path(env.environment["BLIXARD_CA_FILE"]).read_text())
    address = free_address()
    command = [
        str(ROOT / ".cache/api-tools/bin/prometheus"),
        f"--config.file={directory}/prometheus.yml",
        f"--storage.tsdb.path={directory}/data",
        f"--web.listen-address={address}",
    ]
    with subprocess.Popen(command) as server:
        try:
            yield address
        finally:
            server.terminate()


def evaluate(address: str, expression: str) -> list[dict[str, Any]]:
    """Return the labels of each series in the result of a query."""
    url = f"http://{address}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
        return [series["metric"] for series in json.load(response)["data"]["result"]]


def test_every_dashboard_query_returns_data(env: LabEnvironment, tmp_path: Path) -> None:
    with prometheus(env, tmp_path) as address:

        def has_rates() -> bool:
            with suppress(OSError):  # the server is starting
                return len(evaluate(address, "rate(blixard_host_cpu_seconds_total[1m])")) == 3
            return False

        def check(query: Query, values: dict[str, str]) -> list[dict[str, Any]]:
            result = evaluate(address, query.with_values(values))
            assert result, query
            assert all(query.labels <= labels.keys() for labels in result), (query, result)
            return result

        wait_until(has_rates, "Prometheus has scraped each node twice", WAIT_SECONDS)
        for dashboard in DASHBOARDS.values():
            values = {"__rate_interval": "1m"}
            for query in variable_queries(dashboard):
                (label,) = query.labels
                choices = {labels[label] for labels in check(query, values)}
                values[query.title] = "node2" if "node2" in choices else choices.pop()
            for query in panel_queries(dashboard):
                check(query, values)
