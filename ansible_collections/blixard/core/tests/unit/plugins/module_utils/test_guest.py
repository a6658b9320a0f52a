# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Broken connections and damaged streams, which a real daemon does not produce on demand."""

from __future__ import annotations

import pytest
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._guest import fetch_file, run
from ansible_collections.blixard.core.tests.unit.api_server import error, hang_up, lines

EXEC = "VmService/ExecInVm"
OUTPUT = {"stdout": "aGk=", "stderr": "", "exited": False, "exit_code": 0, "signal": 0, "truncated": False}
END = dict(OUTPUT, exited=True)


@pytest.mark.parametrize(
    "failure", [hang_up, lines(OUTPUT, broken=True), error("unavailable", "the agent died", status=503)]
)
def test_a_program_is_never_started_twice(api, client, failure):
    api.script(EXEC, lines(END), failure, lines(END))
    run(client, "web1", ["true"])
    with pytest.raises(ApiError):
        run(client, "web1", ["reboot"])
    assert len(api.of(EXEC)) == 2


def test_a_busy_node_is_asked_again(api, client):
    api.script(EXEC, error("resource_exhausted", "too many", status=507, retry_after=0), lines(END))
    assert run(client, "web1", ["true"]).stdout == b"hi"


def test_a_damaged_copy_leaves_the_old_file(api, client, tmp_path):
    api.script("VmService/CopyFromVm", lines({"data": "aGk=", "sha256": "ab" * 32}))
    (tmp_path / "file").write_text("old")
    with pytest.raises(ApiError, match="damaged"):
        fetch_file(client, "web1", "/etc/motd", str(tmp_path / "file"))
    assert [path.read_text() for path in tmp_path.iterdir()] == ["old"]
