"""The check of a host's setup for live migration over native TLS."""

from __future__ import annotations

from pathlib import Path

from blixard.cli.doctor import native_tls
from blixard.cli.doctor.facts import NativeTlsFacts
from blixard.config import settings as s
from tests.support.migration.native_tls import set_up_directory


def test_writable_directory_and_missing_settings_are_problems(tmp_path: Path) -> None:
    directory = set_up_directory(tmp_path)
    directory.path.chmod(0o770)
    assert "other than root can write" in native_tls.gather(s.Settings(), directory).problem
    directory.qemu_conf.write_text("")
    assert "does not set" in native_tls.gather(s.Settings(), directory).problem
    directory.qemu_conf.unlink()
    assert not native_tls.gather(s.Settings(), directory).checked


def test_nothing_is_checked_if_the_tunnel_is_configured(tmp_path: Path) -> None:
    settings = s.Settings(migration=s.Migration(data_path="tunnel"))
    assert native_tls.gather(settings, set_up_directory(tmp_path)) == NativeTlsFacts(enabled=False)
