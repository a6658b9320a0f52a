"""Assembles a source tree from the wheels and `debian/`, and runs dpkg-buildpackage in it."""

from __future__ import annotations

import email.utils
import re
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path

import yaml
from packaging.version import Version

from scripts.release import COLLECTION, ROOT
from scripts.release.manual import copy_manual
from scripts.release.wheels import GLIBC_MINOR, Wheel

PYTHONS = ("3.11", "3.12", "3.13")
"""Those of Debian 12, Ubuntu 24.04 and Debian 13. `debian/control` must accept exactly these."""

_DEBIAN = Path(__file__).with_name("debian")


def build(
    directory: Path, project: Wheel, dependencies: Mapping[str, Sequence[Wheel]], built_at: datetime
) -> None:
    """Build the package into `directory`."""
    with tempfile.TemporaryDirectory(prefix="blixard-deb-") as temporary:
        source = Path(temporary, "blixard")
        shutil.copytree(_DEBIAN, source / "debian")
        (source / "debian/blixard.preinst").write_text(preinst())
        shutil.copytree(ROOT / "packaging", source / "packaging")
        shutil.copytree(ROOT / "docs/man", source / "man")
        shutil.copy(ROOT / "CHANGELOG.md", source / "NEWS.md")
        copy_manual(source / "manual")
        for python in PYTHONS:
            (source / "wheels" / python).mkdir(parents=True)
            for wheel in (project, *dependencies[python]):
                (source / "wheels" / python / wheel.path.name).symlink_to(wheel.path)
        (source / "debian/changelog").write_text(_changelog(project.version, built_at))
        (source / "debian/relationships").write_text(_relationships())
        # Nothing is compiled, so the implicit dependency on build-essential does not apply.
        subprocess.run(
            ["dpkg-buildpackage", "--build=binary", "--no-sign", "--ignore-builtin-builddeps"],
            cwd=source,
            stdout=subprocess.DEVNULL,
            check=True,
        )
        (package,) = source.parent.glob("*.deb")
        shutil.move(package, directory)


def preinst() -> str:
    """Return the preinst with the node role's survey. It runs before the package is unpacked."""
    survey = (COLLECTION / "roles/node/files/upgrade_survey.py").read_text()
    return (_DEBIAN / "blixard.preinst").read_text().replace("#UPGRADE_SURVEY#\n", survey)


def debian_version(version: Version) -> str:
    """Convert a Python version, so that dpkg also sorts a pre-release before its release."""
    return re.sub(r"(?<=\d)(?=(a|b|rc)\d)", "~", str(version)).replace(".dev", "~~dev")


def _changelog(version: Version, built_at: datetime) -> str:
    maintainer = email.message_from_string((_DEBIAN / "control").read_text())["Maintainer"]
    return (
        f"blixard ({debian_version(version)}) unstable; urgency=medium\n\n"
        "  * NEWS.md.gz in this directory lists the changes.\n\n"
        f" -- {maintainer}  {email.utils.format_datetime(built_at)}\n"
    )


def _relationships() -> str:
    """Return the variables of `debian/control`, from the packages that the node role installs."""
    defaults = yaml.safe_load((COLLECTION / "roles/node/defaults/main.yml").read_text())
    on_every_host = set(defaults["blixard_witness_packages"])
    depends = (on_every_host - {"python3-venv"}) | {f"libc6 (>= 2.{GLIBC_MINOR})"}
    recommends = set(defaults["blixard_packages"]) - on_every_host
    return (
        f"blixard:Depends={', '.join(sorted(depends))}\n"
        f"blixard:Recommends={', '.join(sorted(recommends))}\n"
    )
