"""Tests the scripts' shared shell library: the ledger, step reporting and Python selection."""

import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]


def bash(script: str, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["bash", "-c", f"set -euo pipefail; . scripts/lib.sh; {script}"],
        cwd=ROOT,
        env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/nonexistent", **environment},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )


def test_ledger_stores_a_line_once_and_matches_complete_lines(tmp_path: Path) -> None:
    ledger = tmp_path / "demo" / "ledger"
    done = bash(
        "ledger_add package abc; ledger_add package abc; ledger_add package a.c;"
        "ledger_values package;"
        "ledger_has package ab || echo 'no prefix'; ledger_has made /x || echo 'no other kind'",
        LEDGER=str(ledger),
    )
    assert done.stdout.splitlines() == ["abc", "a.c", "no prefix", "no other kind"], done.stderr
    assert ledger.read_text() == "package abc\npackage a.c\n"


def test_a_failed_step_reports_cause_log_and_next_command(tmp_path: Path) -> None:
    log = tmp_path / "step.log"
    done = bash(
        f"broken() {{ echo 'a last word'; fail 'the cause' 'the next command'; }};"
        f"step '[1/1]' title {log} broken; echo unreached"
    )
    assert done.returncode == 1
    assert "FAILED" in done.stdout
    assert "unreached" not in done.stdout
    assert "cause: the cause" in done.stderr
    assert "| a last word" in done.stderr
    assert f"log:   {log}" in done.stderr
    assert "next:  the next command" in done.stderr


def test_a_command_that_fails_inside_a_step_ends_it(tmp_path: Path) -> None:
    done = bash(
        f"broken() {{ local x; x=$(false); touch {tmp_path}/reached; }};"
        f"step '[1/1]' title {tmp_path}/step.log broken"
    )
    assert done.returncode == 1
    assert not (tmp_path / "reached").exists()


def test_a_step_shows_its_summary(tmp_path: Path) -> None:
    done = bash(
        f"fine() {{ summarise libvirt 9.0; }}; step '[1/5]' 'system packages' {tmp_path}/log fine"
    )
    assert done.returncode == 0, done.stderr
    *line, seconds, unit = done.stdout.split()
    assert line == ["[1/5]", "system", "packages", "libvirt", "9.0"]
    assert (seconds.isdigit(), unit) == (True, "s")


def test_missing_packages_names_only_those_that_are_not_installed() -> None:
    done = bash("missing_packages bash no-such-package-here dpkg")
    assert done.stdout.split() == ["no-such-package-here"], done.stderr


def test_a_python_that_is_too_old_or_does_not_run_is_refused(tmp_path: Path) -> None:
    for name, body in {"old": "exit 1", "shim": "echo 'command not found' >&2; exit 127"}.items():
        path = tmp_path / name
        path.write_text(f"#!/bin/sh\n{body}\n")
        path.chmod(0o755)
        assert bash(f"python_fits {path}").returncode != 0
    new = tmp_path / "new"
    new.write_text("#!/bin/sh\nexit 0\n")
    new.chmod(0o755)
    assert bash(f"python_fits {new}").returncode == 0


def test_setup_and_demo_refuse_unknown_arguments() -> None:
    for script in ("setup", "demo"):
        done = subprocess.run(
            [ROOT / "scripts" / script, "--no-such-option"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 2, script
        assert "--no-such-option" in done.stderr


def test_only_package_leftovers_are_removed(tmp_path: Path) -> None:
    """A symlink is removed only if it dangles, and a directory only if it is empty."""
    for name in ("used", "empty"):
        (tmp_path / name).mkdir()
    (tmp_path / "used" / "file").touch()
    (tmp_path / "target").touch()
    (tmp_path / "dead").symlink_to("gone")
    (tmp_path / "living").symlink_to("target")
    (tmp_path / "written").write_text("somebody's own settings")
    ledger = tmp_path / "ledger"
    marks = ("used/", "empty/", "dead@", "living@", "written@", "absent@")
    ledger.write_text("".join(f"leftover {tmp_path}/{mark}\n" for mark in marks))
    done = bash(
        '. scripts/lib/teardown.sh; as_root() { "$@"; }; remove_leftovers', LEDGER=str(ledger)
    )
    assert done.returncode == 0, done.stderr
    left = {one.name for one in tmp_path.iterdir()}
    assert left == {"used", "target", "living", "written", "ledger"}
