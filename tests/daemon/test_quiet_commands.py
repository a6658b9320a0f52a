"""``--quiet`` hides status messages, but no warning."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from blixard import cli
from tests.support.clusters.operated import OperatedCluster


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "warning"),
    [
        ("vm update shop --label owner=dba", "schedule"),
        ("vm update shop --label tier=db,owner=dba", "has the single value"),
        ("token create --name ci --role viewer --ttl 0", "--ttl 0"),
    ],
)
async def test_quiet_prints_only_warnings(
    cluster: OperatedCluster, line: str, warning: str
) -> None:
    await cluster.run("vm create shop --image tiny --memory 64 --no-start --label tier=db")
    await cluster.run("vm backup schedule set nightly --label tier=db --at 02:30 --keep-daily 7")
    result = await cluster.command(*line.split(), "--quiet")
    assert result.returncode == 0 and "shop is" not in result.stdout
    lines = result.stderr.splitlines()
    assert all(each.startswith("blixard: warning: ") for each in lines)
    assert any(warning in each for each in lines)


def test_no_warning_is_printed_as_a_note() -> None:
    for path in Path(cli.__file__).parent.rglob("*.py"):
        assert not re.search(r'print_(note|status)\(\s*f?"[^"]*warning:', path.read_text()), path
