"""Implements the blixardd command line, signal handling and exit codes."""

from __future__ import annotations

import argparse
import asyncio
import gc
import io
import os
import signal
import sys
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from blixard import __version__
from blixard.aiokit.blocking import in_thread, install_executor
from blixard.aiokit.pacing import SWITCH_INTERVAL_SECONDS
from blixard.config.loader import DEFAULT_PATH, LoadedSettings, load
from blixard.config.text_files import read_text
from blixard.daemon.host.systemd import READY, notify
from blixard.fileio import strict_paths
from blixard.model.errors import BlixardError, invalid
from blixard.observability import logging

if TYPE_CHECKING:
    from blixard.daemon.wiring import Daemon

EXIT_FAILED = 1
RESTART = -1
READY_DEADLINE_SECONDS = 10.0
"""How long a slow start may delay the READY notification to systemd.

Normally READY is sent when the daemon starts serving. After this time, READY is sent even if
startup is still waiting.
"""
EXIT_CONFIG = 78  # EX_CONFIG of sysexits(3): systemd units can refuse to restart on it


def main() -> None:
    """Run until SIGTERM or SIGINT. Exit codes: 0 stopped, 1 failed, 78 bad configuration."""
    strict_paths.install()
    arguments = _parse_arguments()
    try:
        loaded = _load_settings(arguments)
    except BlixardError as error:
        for line in error.message.splitlines():
            print(f"blixardd: {line}", file=sys.stderr)  # noqa: T201 - logging needs the settings
        sys.exit(EXIT_CONFIG)
    if arguments.check:
        if isinstance(sys.stdout, io.TextIOWrapper):  # a warning may quote any character
            sys.stdout.reconfigure(errors="backslashreplace")
        print("the configuration is valid", *loaded.warnings, sep="\n")  # noqa: T201 - CLI output
        return
    if arguments.peer_id:
        sys.exit(_print_peer_id(Path(loaded.settings.node.data_dir)))
    logging.configure(loaded.settings.log.level, loaded.settings.log.format)
    if arguments.renew_certificate is not None:
        sys.exit(_renew_certificate(loaded, arguments.renew_certificate, arguments.token_file))
    if arguments.rejoin is not None:
        sys.exit(_rejoin(loaded, arguments.rejoin, arguments.token_file))
    if arguments.examine or arguments.recover or arguments.restore or arguments.rebuild:
        sys.exit(_recover(loaded, arguments))
    with asyncio.Runner(
        loop_factory=_event_loop_factory(loaded.settings.node.event_loop)
    ) as runner:
        install_executor(runner.get_loop())
        code = runner.run(_run(loaded))
    if code == RESTART:
        # Restart with exec, which keeps the process ID, so that the service manager sees no exit.
        os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - re-executes the same command
    sys.exit(code)


def _parse_arguments() -> argparse.Namespace:
    parser = build_parser()
    arguments = parser.parse_args()
    if (arguments.keys or arguments.rehearsal) and not arguments.restore:
        parser.error("--keys and --rehearsal require --restore")
    if arguments.rehearsal and not arguments.keys:
        # With a node's whole pki directory, this host would displace that node on its relays.
        parser.error("--rehearsal requires --keys")
    if arguments.dry_run and not arguments.rebuild:
        parser.error("--dry-run requires --rebuild")
    if arguments.rejoin is not None:
        if arguments.token_file is None:
            parser.error("--rejoin requires --token-file")
    elif (arguments.renew_certificate is None) != (arguments.token_file is None):
        parser.error("--renew-certificate and --token-file require each other")
    return arguments


def _recover(loaded: LoadedSettings, arguments: argparse.Namespace) -> int:
    from blixard.daemon.cluster import recovery_prompts  # noqa: PLC0415 - rarely needed

    if arguments.examine:
        return recovery_prompts.print_examination(loaded.settings)
    if arguments.dry_run:
        return recovery_prompts.print_rebuild_plan(loaded.settings)
    return recovery_prompts.run_recovery(
        loaded.settings,
        arguments.restore,
        yes=arguments.yes,
        keys=arguments.keys,
        rehearsal=arguments.rehearsal,
        rebuild=arguments.rebuild,
    )


def _rejoin(loaded: LoadedSettings, addresses: list[str], file: str) -> int:
    from blixard.daemon.joining.rejoin import rejoin  # noqa: PLC0415 - slow import

    try:
        identity = asyncio.run(rejoin(loaded.settings, addresses, _read_token(file)))
    except (BlixardError, OSError, ValueError) as error:
        sys.stderr.write(f"blixardd: the host did not join: {error}\n")
        return EXIT_FAILED
    sys.stdout.write(f"{identity.name} has joined: start the daemon\n")
    return 0


def _read_token(file: str) -> str:
    return (sys.stdin.read() if file == "-" else read_text(Path(file))).strip()


def _renew_certificate(loaded: LoadedSettings, addresses: list[str], file: str) -> int:
    """Renew the node's certificate with an enrolment token, and return the exit code."""
    from blixard.daemon.joining.joiner import Joiner  # noqa: PLC0415 - slow import

    try:
        joiner = Joiner(loaded.settings, old_cluster_id="")
        identity = asyncio.run(joiner.renew(addresses, _read_token(file)))
    except (BlixardError, OSError, ValueError) as error:
        print(f"blixardd: the certificate was not renewed: {error}", file=sys.stderr)  # noqa: T201
        return EXIT_FAILED
    print(f"{identity.name} has a new certificate: run 'systemctl restart blixardd'")  # noqa: T201
    return 0


def _print_peer_id(data_dir: Path) -> int:
    """Print the node's peer ID (its Ed25519 public key), and return the exit code."""
    from blixard.security.peer_id import host_peer_key, id_of  # noqa: PLC0415 - slow import

    try:
        data_dir.mkdir(mode=0o711, parents=True, exist_ok=True)
        print(id_of(host_peer_key(data_dir)))  # noqa: T201 - CLI output
    except (BlixardError, OSError) as error:
        print(f"blixardd: {error}", file=sys.stderr)  # noqa: T201 - CLI output
        return EXIT_FAILED
    return 0


def _event_loop_factory(name: str) -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Return the factory for the named event loop, or None for asyncio's default loop."""
    if name == "asyncio":
        return None
    try:
        import uvloop  # noqa: PLC0415 - optional dependency
    except ImportError:
        print(  # noqa: T201 - reported like any other bad setting
            "blixardd: node.event_loop: uvloop is not installed: pip install uvloop",
            file=sys.stderr,
        )
        sys.exit(EXIT_CONFIG)
    return uvloop.new_event_loop


def build_parser() -> argparse.ArgumentParser:
    """Return the parser for the daemon's options."""
    parser = argparse.ArgumentParser(
        prog="blixardd",
        description="Run one node of a Blixard cluster.",
        epilog=(
            "Flags override BLIXARD_* environment variables, which override the settings file, "
            "which overrides the defaults. See docs/reference/configuration.md for all settings."
        ),
    )
    parser.add_argument(
        "-c", "--config", type=Path, help=f"read settings from this file (default: {DEFAULT_PATH})"
    )
    parser.add_argument(
        "--set",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        help="override a setting, as in --set vm.backend=fake; may be repeated",
    )
    parser.add_argument("--node-name", help="short for --set node.name=...")
    parser.add_argument("--data-dir", help="short for --set node.data_dir=...")
    parser.add_argument("--run-dir", help="short for --set node.run_dir=...")
    parser.add_argument("--check", action="store_true", help="validate the settings and exit")
    parser.add_argument(
        "--peer-id",
        action="store_true",
        help="print this node's peer ID for a relay's access list, and exit",
    )
    recovery_options = parser.add_mutually_exclusive_group()
    recovery_options.add_argument(
        "--examine",
        action="store_true",
        help=(
            "print as JSON what has survived of this host's Raft log, keys and records, and exit; "
            "the playbook blixard.core.recover chooses among the following options from that"
        ),
    )
    recovery_options.add_argument(
        "--recover",
        action="store_true",
        help=(
            "recover from permanent loss of quorum: force a new cluster from this node's log, and "
            "exit; the daemon must be stopped on every node"
        ),
    )
    recovery_options.add_argument(
        "--restore",
        type=Path,
        metavar="FILE",
        help=(
            "recover from the loss of all nodes: force a new cluster from a file written by "
            "blixard cluster backup, and exit"
        ),
    )
    recovery_options.add_argument(
        "--rebuild",
        action="store_true",
        help=(
            "recover from the loss of all Raft logs without a state backup: force a new cluster "
            "from the descriptions of this host's data, and exit"
        ),
    )
    recovery_options.add_argument(
        "--rejoin",
        nargs="*",
        metavar="HOST:PORT",
        help=(
            "on a host that has lost its Raft log: join its cluster again through a node such as "
            "node1:8001, and exit; the node keeps its VMs"
        ),
    )
    recovery_options.add_argument(
        "--renew-certificate",
        nargs="*",
        metavar="HOST:PORT",
        help=(
            "get a new certificate for this node from another node, such as node1:8001, and exit; "
            "without an address, use the relay that the token names"
        ),
    )
    parser.add_argument(
        "--token-file",
        metavar="FILE",
        help=(
            "with --renew-certificate or --rejoin: a file with an enrolment token, or - for "
            "standard input"
        ),
    )
    parser.add_argument(
        "--dry-run", action="store_true", help="with --rebuild: only print this host's plan as JSON"
    )
    parser.add_argument(
        "--keys",
        type=Path,
        metavar="DIRECTORY",
        help="with --restore: install the cluster's keys from a copy of a voter's pki directory",
    )
    parser.add_argument(
        "--rehearsal",
        action="store_true",
        help=(
            "with --restore: create an isolated copy of a cluster that still runs, with read-only "
            "backup stores and without pools, BMCs, notifications or guest network links"
        ),
    )
    parser.add_argument(
        "--yes",
        action="store_true",
        help="skip the confirmation of --recover, --restore and --rebuild",
    )
    parser.add_argument("--version", action="version", version=f"blixardd {__version__}")
    return parser


def _load_settings(arguments: argparse.Namespace) -> LoadedSettings:
    flags = {}
    for assignment in arguments.set:
        key, equals, value = assignment.partition("=")
        if not equals:
            raise invalid("--set", f"{assignment!r} is not KEY=VALUE")
        flags[key.strip()] = value
    for key, value in (
        ("node.name", arguments.node_name),
        ("node.data_dir", arguments.data_dir),
        ("node.run_dir", arguments.run_dir),
    ):
        if value is not None:
            flags[key] = value
    path = arguments.config
    if path is None and DEFAULT_PATH.exists():
        path = DEFAULT_PATH
    return load(path, os.environ, flags, keep_node_name=not arguments.restore)


async def _notify_ready_while_waiting(daemon: Daemon) -> None:
    """Report READY to the service manager although startup is still waiting.

    Startup may have to wait for hours until libvirt or the other members are available. Without
    READY the manager would kill the daemon and start a new daemon, which would have to wait again.
    """
    await daemon.listening.wait()
    await asyncio.sleep(READY_DEADLINE_SECONDS)
    notify(READY, f"STATUS={daemon.not_ready_reason}")


async def _run(loaded: LoadedSettings) -> int:
    # Install the signal handlers before the imports below, which take most of the startup time.
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(signal_number, stop.set)

    gc.disable()  # imports allocate many objects but leave no garbage
    import structlog  # noqa: PLC0415 - after the configuration, which decides how it logs

    from blixard.daemon.cluster.node_name import WrongNodeNameError  # noqa: PLC0415
    from blixard.daemon.wiring import Daemon  # noqa: PLC0415 - --help and --version stay quick

    # Exempt the imported objects from later garbage collections as well.
    gc.freeze()
    gc.enable()
    sys.setswitchinterval(SWITCH_INTERVAL_SECONDS)
    log = structlog.get_logger("blixard.daemon")
    for warning in loaded.warnings:
        log.warning(warning)
    daemon = Daemon(loaded.settings)
    starting = loop.create_task(daemon.start())
    stopping = loop.create_task(stop.wait())
    switching = loop.create_task(daemon.cluster_switch.staged.wait())
    ready_notifier = loop.create_task(_notify_ready_while_waiting(daemon))
    is_misnamed = False
    try:
        await asyncio.wait({starting, stopping, switching}, return_when=asyncio.FIRST_COMPLETED)
        ready_notifier.cancel()
        if starting.done():
            starting.result()
            notify(READY, "STATUS=serving")
            with closing(daemon.detect_stalls()):
                await asyncio.wait({stopping, switching}, return_when=asyncio.FIRST_COMPLETED)
        else:
            starting.cancel()
            with suppress(asyncio.CancelledError):
                await starting
    except WrongNodeNameError:
        log.info("restarting under the name with which this node joined")
        is_misnamed = True
    except BlixardError as error:
        log.error("failed to start", error=str(error), code=error.code.value)
        return EXIT_FAILED
    finally:
        for task in (stopping, switching, ready_notifier):
            task.cancel()
        restarts = is_misnamed or daemon.cluster_switch.staged.is_set()
        notify("STATUS=restarting" if restarts and not stop.is_set() else "STOPPING=1")
        await daemon.stop()
    if daemon.cluster_switch.staged.is_set():
        try:
            await in_thread(daemon.cluster_switch.commit)
        except BlixardError as error:
            log.error("failed to switch clusters", error=str(error))
        return 0 if stop.is_set() else RESTART
    return RESTART if is_misnamed and not stop.is_set() else 0
