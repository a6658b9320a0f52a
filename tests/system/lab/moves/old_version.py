"""Installs a released version on a lab host."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from tests.system.lab.moves.host import Host

OLD_COMMIT = "3cfcc768"


def install_old_version(host: Host, package: Path, version: str = "0.10.0") -> None:
    """Replace the host's code, and reset its data, which the old version could not read."""
    host.run("systemctl", "stop", "blixardd")
    (installed,) = host.path("/opt/blixard/lib").glob("python3.*/site-packages/blixard")
    shutil.rmtree(installed)
    shutil.copytree(package, installed)
    (metadata,) = installed.parent.glob("blixard-*.dist-info/METADATA")
    metadata.write_text(re.sub(r"(?m)^Version: .*", f"Version: {version}", metadata.read_text()))
    # The old version refuses the newer sections of the settings, even if they are empty.
    settings = host.path("/etc/blixard/blixard.toml")
    settings.write_text(re.sub(r"(?m)^\[(bulk|ha|ui|oidc)\]$", "", settings.read_text()))
    host.run("find", "/var/lib/blixard", "-mindepth", "1", "-delete")
    host.run("systemctl", "start", "blixardd")
