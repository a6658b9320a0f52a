"""The Debian package takes over installations in /opt/blixard."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.system.compatibility.version import RELEASES
from tests.system.lab.package.hosts import lab_hosts, wheel_variables

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

OLD_HOME = f"/opt/blixard/{RELEASES[-1].version}"


def test_relay_changes_to_the_package_and_back(
    release: Path, package: Path, last_release: Path
) -> None:
    host, old = "node1", wheel_variables(last_release)
    with lab_hosts("deb-relay", "--bare", "--with-libvirt", "--hosts", "1") as hosts:
        hosts.write_inventory({}, relays=[host])
        hosts.install_collection(release)
        hosts.play("bootstrap", **old)
        assert hosts.play("rolling_upgrade", "--check", blixard_deb=package) > 0
        assert hosts.services(host) == {"blixard-relay": OLD_HOME}

        hosts.play("rolling_upgrade", blixard_deb=package)
        assert hosts.services(host) == {"blixard-relay": "/usr/lib/blixard"}

        refused = hosts.try_play("bootstrap", **old)
        assert refused.returncode != 0
        assert "apt-get remove blixard" in refused.stdout
        hosts.apt(host, "remove blixard")
        hosts.play("bootstrap", **old)
        assert hosts.services(host) == {"blixard-relay": OLD_HOME}


def test_apt_takes_over_a_manual_installation_without_the_guard(package: Path) -> None:
    host = "node1"
    with lab_hosts("deb-takeover", "--hosts", "1") as hosts:
        hosts.run(host, "systemctl disable --now blixard-guard")
        assert hosts.services(host) == {"blixardd": "/opt/blixard"}
        identity = "cat /etc/blixard/blixard.toml /var/lib/blixard/ca.pem"
        before = hosts.run(host, identity)

        hosts.apt(host, f"install {hosts.share(package)}")
        assert hosts.services(host) == {"blixardd": "/usr/lib/blixard"}
        assert hosts.run(host, identity) == before

        hosts.run(host, "rm -r /opt/blixard")
        hosts.lab("kill", host)
        hosts.lab("start", host)
        assert hosts.services(host) == {"blixardd": "/usr/lib/blixard"}
