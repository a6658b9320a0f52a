"""Builds the command tree, and turns exceptions into error messages and exit codes."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from functools import cache
from typing import Any

import typer
import typer.main

from blixard.cli.access import audit, client_cert, policy, quota, token
from blixard.cli.backup import commands as vm_backup
from blixard.cli.backup import schedule as backup_schedule
from blixard.cli.base import encodings, failures, options
from blixard.cli.base.failures import Failed, OutputLost, SomeFailed
from blixard.cli.cluster import cert, members, node, placement, platform, transport
from blixard.cli.cluster import join as cluster_join
from blixard.cli.cluster import status as cluster
from blixard.cli.doctor import command as doctor
from blixard.cli.guest import console
from blixard.cli.images import commands as image
from blixard.cli.migration import balance, operation
from blixard.cli.migration import drain as node_drain
from blixard.cli.migration import migrate as vm_migrate
from blixard.cli.replication import failover
from blixard.cli.vm import adopt, import_export, network, volume
from blixard.cli.vm import clone as vm_clone
from blixard.cli.vm import commands as vm
from blixard.cli.vm import display as vm_display
from blixard.cli.vm import snapshot as vm_snapshot


@cache
def build() -> Any:
    """Build the command tree. Cached, because each build would add to the modules' groups again."""
    app = typer.Typer(name="blixard", rich_markup_mode=None, callback=options.root)
    cluster.add_to(app)
    cluster_join.add_to(members.app)
    platform.add_to(members.app)
    balance.add_to(members.app)
    placement.add_to(members.app)
    client_cert.add_to(cert.app)
    console.add_to(app)
    doctor.add_to(app)
    node_drain.add_to(node.app)
    vm_display.add_to(vm.app)
    vm_snapshot.add_to(vm.app)
    vm_migrate.add_to(vm.app)
    failover.add_to(vm.app)
    vm_clone.add_to(vm.app)
    import_export.add_to(vm.app)
    adopt.add_to(vm.app)
    vm_backup.app.add_typer(backup_schedule.app, name="schedule")
    vm_backup.add_to(vm.app)
    app.add_typer(vm.app, name="vm")
    app.add_typer(image.app, name="image")
    app.add_typer(token.app, name="token")
    app.add_typer(policy.app, name="policy")
    app.add_typer(quota.app, name="quota")
    app.add_typer(members.app, name="cluster")
    app.add_typer(cert.app, name="cert")
    app.add_typer(audit.app, name="audit")
    app.add_typer(network.app, name="network")
    app.add_typer(volume.app, name="volume")
    app.add_typer(node.app, name="node")
    app.add_typer(operation.app, name="operation")
    app.add_typer(transport.app, name="transport")
    return typer.main.get_command(app)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit code."""
    encodings.be_lenient()
    try:
        return _run(arguments)
    except UnicodeEncodeError as error:
        _complain(encodings.not_text(error), "")
        return failures.USAGE
    except OutputLost as lost:
        # Discard the buffered output, so that the interpreter does not try to flush it at exit and
        # report another error.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        if isinstance(lost.error, BrokenPipeError):
            return failures.BROKEN_PIPE
        _complain(f"cannot write the result: {lost.error.strerror}", "")
        return failures.FAILED
    except KeyboardInterrupt:
        return failures.INTERRUPTED


def _run(arguments: Sequence[str] | None) -> int:
    try:
        code = build().main(args=arguments, prog_name="blixard", standalone_mode=False)
    except Failed as failed:
        _complain(encodings.not_text(failed) or str(failed), failed.hint)
        return failed.code
    except SomeFailed as some:
        for message, hint in some.messages():
            _complain(message, hint)
        return some.code
    except typer.TyperException as error:
        context = getattr(error, "ctx", None)
        hint = f"{context.command_path} --help" if context else "blixard --help"
        _complain(
            error.format_message().replace("Value error, ", "", 1), hint
        )  # strip pydantic's prefix
        return error.exit_code
    except typer.Abort:
        _complain("aborted", "")
        return failures.FAILED
    return code if isinstance(code, int) else failures.OK


def _complain(message: str, hint: str) -> None:
    sys.stderr.write(f"blixard: error: {message}\n")
    if hint:
        sys.stderr.write(f"hint: {hint}\n")
