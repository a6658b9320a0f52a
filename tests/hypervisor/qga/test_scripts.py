"""The scripts under the shells that guests have, besides busybox's, which the contract runs."""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import subprocess
from pathlib import Path

import pytest

from blixard.hypervisor.qga import scripts

SHELLS = [shell for shell in ("dash", "bash") if shutil.which(shell)]


@pytest.fixture(params=SHELLS)
def shell(request: pytest.FixtureRequest) -> str:
    chosen: str = request.param
    return chosen


def run(shell: str, script: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    words = [shell, "-c", script, "blixard", *map(str, arguments)]
    return subprocess.run(words, capture_output=True, text=True, timeout=30, check=False)


def test_a_command_gets_its_arguments_and_its_streams(shell: str, tmp_path: Path) -> None:
    place = tmp_path / "run"
    assert run(shell, scripts.CREATE_STDIO_FILES, place).returncode == 0
    assert stat.S_IMODE(place.stat().st_mode) == 0o700
    (place / "in").write_text("input")
    program = 'printf "[%s]" "$@"; cat; echo oops >&2; exit 5'
    done = run(shell, scripts.RUN, place, "sh", "-c", program, "x", "a b", "$HOME", "")
    assert (done.returncode, done.stdout, done.stderr) == (5, "", "")
    assert (place / "out").read_text() == "[a b][$HOME][]input"
    assert (place / "err").read_text() == "oops\n"


def test_the_command_leads_a_group_of_its_own(shell: str, tmp_path: Path) -> None:
    place = tmp_path / "run"
    run(shell, scripts.CREATE_STDIO_FILES, place)
    run(shell, scripts.RUN, place, "sh", "-c", "echo $$; ps -o pgid= -p $$")
    pid, group = (place / "out").read_text().split()
    assert pid == group


def test_a_program_that_is_missing_is_told_from_one_that_fails(shell: str, tmp_path: Path) -> None:
    place = tmp_path / "run"
    run(shell, scripts.CREATE_STDIO_FILES, place)
    done = run(shell, scripts.RUN, place, "no-such-program")
    assert (done.returncode, done.stdout) == (127, "missing\n")


def test_the_place_must_be_new(shell: str, tmp_path: Path) -> None:
    (tmp_path / "run").symlink_to(tmp_path)
    assert run(shell, scripts.CREATE_STDIO_FILES, tmp_path / "run").returncode != 0


def test_a_temporary_name_that_is_taken_is_not_followed(shell: str, tmp_path: Path) -> None:
    victim, temporary = tmp_path / "victim", tmp_path / "temporary"
    victim.write_text("mine")
    temporary.symlink_to(victim)
    done = run(shell, scripts.PREPARE_WRITE, tmp_path / "file", tmp_path, temporary)
    assert done.returncode != 0
    assert victim.read_text() == "mine"


def test_a_file_is_finished_whole_with_its_mode(shell: str, tmp_path: Path) -> None:
    temporary, file = tmp_path / "temporary", tmp_path / "a file"
    file.write_text("old")
    assert run(shell, scripts.PREPARE_WRITE, file, tmp_path, temporary).returncode == 0
    assert stat.S_IMODE(temporary.stat().st_mode) == 0o600
    temporary.write_bytes(b"new")
    right = hashlib.sha256(b"new").hexdigest()
    wrong = run(shell, scripts.FINISH_WRITE, temporary, file, "4750", "0" * 64)
    assert (wrong.returncode, wrong.stdout) == (1, "mismatch\n")
    assert file.read_text() == "old"
    done = run(shell, scripts.FINISH_WRITE, temporary, file, "4750", right)
    assert (done.returncode, done.stdout) == (0, "verified\n")
    assert (file.read_bytes(), stat.S_IMODE(file.stat().st_mode)) == (b"new", 0o4750)
    assert not temporary.exists()


@pytest.mark.parametrize(
    ("name", "word"),
    [("directory", "directory"), ("pipe", "special"), ("nothing", "missing")],
)
def test_what_is_no_file_is_never_opened(shell: str, tmp_path: Path, name: str, word: str) -> None:
    (tmp_path / "directory").mkdir()
    os.mkfifo(tmp_path / "pipe")
    done = run(shell, scripts.STAT, tmp_path / name)
    assert (done.returncode, done.stdout) == (1, f"{word}\n")


def test_a_file_is_looked_at_and_its_beginning_hashed(shell: str, tmp_path: Path) -> None:
    file = tmp_path / "a file"
    file.write_bytes(b"abcdef")
    file.chmod(0o641)
    (tmp_path / "link").symlink_to(file)
    assert run(shell, scripts.STAT, tmp_path / "link").stdout == "6 641\n"
    done = run(shell, scripts.HASH, file, 3)
    assert done.stdout.split()[0] == hashlib.sha256(b"abc").hexdigest()


def test_what_is_left_is_removed_with_what_runs(shell: str, tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    words = [shutil.which("setsid") or "", "sh", "-c", "sleep 60 & echo on; wait"]
    with subprocess.Popen(words, stdout=subprocess.PIPE) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == b"on\n"
        assert run(shell, scripts.CLEAN_UP, running.pid, tmp_path / "run").returncode == 0
        assert running.stdout.read() == b"", "its child had the pipe open as well"
    assert running.returncode == -9
    assert not (tmp_path / "run").exists()


def test_directories_that_are_there_keep_their_permissions(shell: str, tmp_path: Path) -> None:
    source, target, place = tmp_path / "source", tmp_path / "tar get", tmp_path / "place"
    for directory in (source / "sub", target / "sub", tmp_path / "elsewhere", place):
        directory.mkdir(parents=True)
    (source / "sub" / "..odd\n*").write_text("new")
    (source / "link").symlink_to("sub")
    (target / "link").symlink_to("../elsewhere")
    (target / "sub").chmod(0o710)
    assert run(shell, scripts.PACK, place, source).returncode == 0
    assert run(shell, scripts.UNPACK, place, target).returncode == 0
    assert (target / "link" / "..odd\n*").read_text() == "new"
    assert stat.S_IMODE((target / "sub").stat().st_mode) == 0o710
    assert not list((tmp_path / "elsewhere").iterdir())
