"""Files that systemd hides from the daemon."""

from __future__ import annotations

import pytest

from blixard.hypervisor.host.hidden_paths import hiding_setting

ROOT = "22 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw\n"
HOME = "30 22 8:2 / /home rw,relatime - ext4 /dev/sda2 rw\n"
INACCESSIBLE = (
    "41 30 0:25 /systemd/inaccessible/dir /home ro,nosuid master:5 - tmpfs tmpfs rw,mode=755\n"
)
EMPTY = "41 30 0:44 / /home ro,nosuid,nodev,noexec - tmpfs tmpfs ro,size=4096k,mode=755\n"
READ_ONLY = "41 30 8:2 / /home ro,relatime - ext4 /dev/sda2 rw\n"
TMP = "45 22 8:1 /var/tmp/systemd-private-0a-blixardd.service-x/tmp /var/tmp rw - ext4 /dev/sda1 rw"


@pytest.mark.parametrize(
    ("path", "mounts", "setting"),
    [
        ("/home/kim/win.qcow2", HOME + INACCESSIBLE, "ProtectHome="),
        ("/home/kim/win.qcow2", HOME + EMPTY, "ProtectHome="),
        ("/home/kim/win.qcow2", HOME + READ_ONLY, ""),
        ("/homes/win.qcow2", HOME + INACCESSIBLE, ""),
        ("/var/tmp/win.qcow2", TMP, "PrivateTmp="),
        ("/srv/win.qcow2", INACCESSIBLE.replace("/home", "/srv"), "InaccessiblePaths="),
    ],
)
def test_systemd_setting_that_hides_a_path_is_named(path: str, mounts: str, setting: str) -> None:
    assert hiding_setting(path, ROOT + mounts) == setting
