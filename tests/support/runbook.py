"""Runs the command blocks of a page in docs/operations on an `OperatedCluster`."""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
import time

from blixard.daemon.cluster.recovery_prompts import run_recovery
from blixard.daemon.joining.rejoin import rejoin
from blixard.daemon.main import build_parser
from tests.support.clusters.operated import OperatedCluster
from tests.support.programs.daemon import ROOT

PAGES = ROOT / "docs/operations"
ENTRY_PAGE, RECOVERY_PAGE = "recovery.md", "disaster-recovery.md"


def table_rows() -> dict[str, str]:
    """Return the link to the manual procedure for each loss in the table of symptoms."""
    introduction = (PAGES / ENTRY_PAGE).read_text().partition("\n## ")[0]
    _header, *rows = re.findall(r"(?m)^\| .+? \| (.+?) \| .+? \| (.+) \|$", introduction)
    links = {loss: re.findall(r"\]\((.+?)\)", action)[-1] for loss, action in rows}
    return {loss: ENTRY_PAGE + link if link[0] == "#" else link for loss, link in links.items()}


def command_blocks(link: str) -> list[str]:
    """Return the shell blocks between a link's heading and the next heading."""
    page, _, anchor = link.partition("#")
    for section in re.split(r"(?m)^##+ ", (PAGES / (page or RECOVERY_PAGE)).read_text()):
        if section.partition("\n")[0].lower().replace(" ", "-").replace("'", "") == anchor:
            blocks = re.findall(r"(?ms)^```(\w*)\n(.*?)^```", section)
            return [text for language, text in blocks if language in {"", "sh"}]
    raise AssertionError(f"no heading for {link}")


async def run_blocks(cluster: OperatedCluster, *blocks: str, node: str = "node1") -> None:
    """Run each line on `node`, or on the host that the line's comment names."""
    assert blocks
    for line in "".join(blocks).splitlines():
        named = re.search(r"# on (\w+)", line)
        await _run_line(cluster, line, named[1] if named else node)


def _seed_address(cluster: OperatedCluster) -> str:
    seed = cluster["node1"].daemon
    assert seed
    return seed.addresses["https"]


async def _run_line(cluster: OperatedCluster, line: str, node: str) -> None:
    host = cluster[node]
    line = line.removeprefix("sudo ").replace("/var/lib/blixard", str(host.data_dir))
    line = re.sub(r" /?(safe/pki|cluster\.state)", rf" {cluster.root}/\1", line)
    line = line.replace("$(date +%s)", str(int(time.time())))
    match shlex.split(line, comments=True):
        case ["blixard", "cluster", "token", "create", "--replace", name]:
            command = f"cluster token create --replace {name} --quiet --yes"
            (cluster[name].root / "token").touch(mode=0o600)
            (cluster[name].root / "token").write_text(await cluster.run(command, node=node))
        case ["blixard", "cluster", "join", "node1:8001", "--token-file", "token"]:
            join = f"cluster join {_seed_address(cluster)} --token-file {host.root}/token"
            await asyncio.gather(host.restart_after_join(), cluster.run(join, node=node))
        case ["blixard", *arguments]:
            if arguments[:3] == ["cluster", "recovery", "plan"]:
                arguments += ["--settings", str(host.settings_file)]
            await cluster.run(shlex.join(arguments), node=node)
        case ["blixardd", "--rejoin", "node1:8001", "--token-file", "token"]:
            if node in cluster.state.members:  # An earlier line has created a replacement token.
                token = (host.root / "token").read_text().strip()
            else:
                token, _ = await cluster.client.create_enrolment()
            await rejoin(host.load_settings(), [_seed_address(cluster)], token)
        case ["blixardd", *arguments]:
            options, settings = build_parser().parse_args(arguments), host.load_settings()
            assert options.recover or options.restore or options.rebuild, line
            exit_code = await asyncio.to_thread(
                run_recovery,
                settings,
                options.restore,
                yes=True,
                keys=options.keys,
                rebuild=options.rebuild,
            )
            assert exit_code == 0, line
        case ["systemctl", "stop", "blixardd"]:
            await host.stop()
        case ["systemctl", "start", "blixardd"]:
            await host.start()
        case ["mv", source, target]:
            assert all(path.startswith(f"{host.data_dir}/") for path in (source, target)), line
            shutil.move(source, target)
        case _:
            raise AssertionError(f"no test can run this command yet: {line}")
