"""A reader follows the tutorial of the last release, upgrades, and continues with this tutorial.

The tests share one cluster and one SSH session in a guest, and run in the order of this file.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.programs.released_versions import extract_version
from tests.support.waiting import wait_until
from tests.system.compatibility.version import RELEASES
from tests.system.lab.package.hosts import Hosts, wheel_variables
from tests.system.lab.test_tutorial import (
    READ_BOOT_ID,
    check_session_survives_reboots,
    run_in_session,
)
from tests.system.lab.tutorial_reader import HOSTS, Reader, tutorial_reader

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

INVENTORY, BOOTSTRAP, LOGIN, MIGRATION, _, BACKUP, HIGH_AVAILABILITY, TENANT, VERIFY = range(1, 10)
"""The numbers of the tutorial's steps."""
HA_OPTIONS = "--copies 1 --ha restart"
SECOND_GUEST = "node2"  # `Hosts.start_guest` names a VM after its host.
WAIT_SECONDS = 900


class Site:
    """The tutorial's cluster, in which web1 and a second guest are highly available."""

    def __init__(self, reader: Reader, session: subprocess.Popen[str]) -> None:
        self.reader, self.session, self.hosts = reader, session, Hosts(reader.lab)
        self.hosts.start_guest(SECOND_GUEST, HA_OPTIONS)
        self._wait_protected()
        self._first_boots = self._boot_ids()

    def check_guests(self) -> None:
        """Check that both guests are protected and have never rebooted, and no host was reset."""
        self._wait_protected()
        assert self._boot_ids() == self._first_boots
        assert "watchdog resets" not in self.reader.lab("status")

    def _wait_protected(self) -> None:
        wait_until(
            lambda: json.loads(self.hosts.run("node1", "blixard cluster ha status -o json"))["vms"],
            "both guests are protected",
            WAIT_SECONDS,
            holds=lambda vms: [vm["state"] for vm in vms] == ["protected"] * 2,
            poll_seconds=5,
        )

    def _boot_ids(self) -> tuple[str, str]:
        command = f"blixard vm exec {SECOND_GUEST} -- {READ_BOOT_ID}"
        second = wait_until(
            lambda: self.reader.lab.try_run("ssh", "node1", command).stdout,
            "the agent of the second guest answers",
            poll_seconds=5,
        )
        return run_in_session(self.session, READ_BOOT_ID), second


def change_variables(reader: Reader, **changes: str | None) -> None:
    """Change the variables of the reader's hosts. None removes a variable."""
    file = reader.home / "group_vars/blixard.json"
    variables = json.loads(file.read_text()) | changes
    file.write_text(json.dumps({name: value for name, value in variables.items() if value}))


@pytest.fixture(scope="module")
def site(last_release: Path) -> Iterator[Site]:
    """A cluster of the last release, whose reader has changed to the current checkout."""
    with tutorial_reader("root") as reader:
        current = reader.checkout
        reader.checkout = extract_version(RELEASES[-1].commit, reader.home / "released", ".")
        # The lab's own wheelhouse lacks the dependencies that the current version has dropped.
        wheelhouse = wheel_variables(last_release)["blixard_wheelhouse"]
        change_variables(reader, blixard_wheelhouse=str(wheelhouse))
        reader.run(INVENTORY)
        reader.run(BOOTSTRAP)
        with reader.start(LOGIN) as session:
            try:
                assert run_in_session(session, "cloud-init status --wait").endswith("status: done")
                for step in (MIGRATION, BACKUP, HIGH_AVAILABILITY, TENANT):
                    reader.run(step)
                reader.lab.run_on("node1", f"blixard vm update web1 {HA_OPTIONS}")
                reader.checkout = current
                yield Site(reader, session)
            finally:
                session.kill()


def test_upgrade_reboots_no_guest(site: Site, release: Path, package: Path) -> None:
    assert f"/opt/blixard/{RELEASES[-1].version}" in site.hosts.services("node1")["blixardd"]
    change_variables(site.reader, blixard_deb=str(package), blixard_wheelhouse=None)
    (wheel,) = release.glob("*.whl")
    upgrade = f"""
        pip install --upgrade '{wheel}[ssh]'
        ansible-playbook -i ~/hosts.yml blixard.core.rolling_upgrade
    """
    site.reader.run(MIGRATION, upgrade)
    site.hosts.wait_upgraded(package)
    for host in HOSTS:
        assert set(site.hosts.services(host).values()) == {"/usr/lib/blixard"}
    site.check_guests()


def test_bootstrap_reboots_no_guest(site: Site) -> None:
    site.reader.run(INVENTORY)
    assert f"ssh debian@{site.reader.guest_address}" in site.reader.run(BOOTSTRAP)
    site.reader.run(HIGH_AVAILABILITY)
    site.check_guests()


def test_session_survives_a_migration_and_a_rolling_reboot(site: Site) -> None:
    check_session_survives_reboots(site.reader, site.session)
    site.check_guests()


def test_verify_passes(site: Site) -> None:
    site.reader.run(VERIFY)
    site.check_guests()
