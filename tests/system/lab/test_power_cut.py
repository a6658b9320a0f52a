"""Hosts power off together and return one by one: real guests, systemd and default timings."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from blixard.model.ha import HaState
from blixard.model.pool import PoolSpec
from blixard.model.standby import Protect
from blixard.model.vm import VmSpec
from tests.support.clusters.lab import ROOT
from tests.system.lab.ha.cluster import Guest, HaCluster, ha_cluster, wait_for
from tests.system.lab.ha.guest import CLEAN_STOP, slow_disk_image
from tests.system.lab.ha.record import Entry
from tests.system.lab.moves.cluster import NAMES

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

RETURN_SECONDS = 300
KINDS = {"replicated": {}, "pool": {"pool": "nas", "protect": Protect()}, "plain": {"ha": False}}
NODES = {
    ("replicated", 15): "node1",
    ("pool", 15): "node1",
    ("pool", 60): "node2",
    ("plain", 15): "node2",
    ("replicated", 60): "node3",
    ("plain", 60): "node3",
}
"""The node of each guest, by its kind and the seconds that it needs to stop."""


class Site:
    """The cluster and its guests during one power cycle."""

    def __init__(self, cluster: HaCluster, directory: Path) -> None:
        self.cluster, client = cluster, cluster.client
        self.began_at = 0.0
        cluster.reset()
        client.set_pool(PoolSpec(name="nas", path="/mnt/shared", shared=True, plain_directory=True))
        for seconds in (15, 60):
            (directory / "guest.img").write_bytes(slow_disk_image(seconds))
            client.upload_image(directory / "guest.img", f"stops-in-{seconds}", "1")
        wait_for(lambda: not any(n.problem for n in client.pool("nas").nodes), "the pool is usable")
        self.guests = {
            (kind, seconds): cluster.create_guests(
                [node], image=f"stops-in-{seconds}", **KINDS[kind]
            )[0]
            for (kind, seconds), node in NODES.items()
        }

    def wait_ready(self) -> None:
        self.cluster.wait_counting(self.cluster.guests)
        self.cluster.wait_protected(self.cluster.guests)

    def power_off(self, names: Iterable[str], pause_seconds: float = 0) -> None:
        for name in names:
            self.cluster.hosts[name].run("systemctl", "poweroff", "--no-block")
            time.sleep(pause_seconds)

    def wait_off(self, names: Iterable[str]) -> None:
        for name in names:
            host = self.cluster.hosts[name]
            wait_for(lambda host=host: not host.init, f"{name} is off")
            print(f"{name} is off after {time.time() - self.began_at:.0f} s")
            wait_for(lambda name=name: " off " in self.cluster.lab.status()[name], "it is gone")

    def around_boot(self, guest: Guest) -> tuple[Entry, Entry]:
        """Return the last line before the guest's newest boot, and the first line after it."""
        self.cluster.wait_counting([guest])
        lines = self.cluster.lines(guest)
        boot = max(at for at, line in enumerate(lines) if line.uptime == 1)
        assert lines[boot].second > self.began_at, f"{guest.name} has not rebooted"
        return lines[boot - 1], lines[boot]

    def check_clean_stops(self, keys: Iterable[tuple[str, int]] = NODES) -> None:
        for key in keys:
            last, first = self.around_boot(self.guests[key])
            off, on = last.second - self.began_at, first.second - self.began_at
            print(f"{key}: off after {off:.0f} s, on {first.host} again after {on:.0f} s")
            assert first.counter == (last.counter | CLEAN_STOP) + 1, f"{key} lacks its last write"
            assert first.host == last.host


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ha_cluster("pytest-power") as cluster:
        yield Site(cluster, tmp_path_factory.mktemp("images"))


@pytest.fixture
def site(lab: Site) -> Iterator[Site]:
    lab.cluster.repair()
    lab.wait_ready()
    lab.began_at = time.time()
    yield lab
    lab.cluster.check_record()
    lab.cluster.check_no_reset()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("pause_seconds", [0, 3])
def test_poweroff_of_all_hosts_loses_nothing(site: Site, pause_seconds: int) -> None:
    cluster = site.cluster
    site.power_off(NAMES, pause_seconds)
    site.wait_off(NAMES)

    last_returns_at = time.time() + RETURN_SECONDS
    for name in NAMES[:-1]:
        cluster.lab("start", name)
    time.sleep(max(last_returns_at - time.time(), 0))
    waiting = cluster.status(site.guests["replicated", 60])
    status = cluster.hosts["node1"].run("blixard", "status", check=False)
    print(status)
    cluster.lab("start", NAMES[-1])

    site.check_clean_stops()
    assert (waiting.state, waiting.wait_seconds > 0) == (HaState.FAILING_OVER, True), waiting
    assert "blixard cluster ha end-wait" in status
    site.wait_ready()


def test_playbook_stops_in_reverse_order_and_the_guests_start_in_order(site: Site) -> None:
    cluster = site.cluster
    chain = [site.guests[key] for key in (("plain", 60), ("plain", 15), ("replicated", 15))]
    for order, guest in enumerate(chain):
        spec = VmSpec(name=guest.name, autostart_order=order, autostart_delay_seconds=10)
        cluster.client.update_vm(spec, update_mask=["autostart_order", "autostart_delay_seconds"])
    subprocess.run(
        [ROOT / ".venv/bin/ansible-playbook", "-i", "inventories/lab", "blixard.core.shutdown"],
        cwd=ROOT,
        env=os.environ | {"BLIXARD_LAB": cluster.lab.name},
        stdin=subprocess.DEVNULL,
        check=True,
    )
    site.wait_off(NAMES)

    for name in NAMES[:-1]:
        cluster.lab("start", name)
    cluster.wait_counting([site.guests["pool", 15], site.guests["pool", 60]])
    cluster.lab("start", NAMES[-1])

    site.check_clean_stops()
    (db_off, db_on), (app_off, app_on), (web_off, web_on) = map(site.around_boot, chain)
    assert web_off.second <= app_off.second - 14, "app got the button before web was off"
    assert app_off.second <= db_off.second - 59, "db got the button before app was off"
    assert db_on.second < app_on.second < web_on.second
    site.wait_ready()


def test_host_that_is_cut_off_still_powers_off(site: Site) -> None:
    cluster, armed = site.cluster, site.guests["replicated", 60]
    cluster.lab("cut", "node3")
    site.power_off(["node3"])
    site.wait_off(["node3"])
    wait_for(lambda: cluster.lines(armed)[-1].host != "node3", "the armed VM fails over")
    cluster.repair()
    site.check_clean_stops([("plain", 60)])
