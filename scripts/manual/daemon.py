"""Generates blixardd(8) and blixard-guard(8) from the programs' options."""

from __future__ import annotations

import argparse

from blixard.daemon.ha import guard_main
from blixard.daemon.main import EXIT_CONFIG, EXIT_FAILED, build_parser
from manual.roff import Page

FILES = {
    "/etc/blixard/blixard.toml": "The settings.",
    "/var/lib/blixard": "Persistent data: the Raft log and its snapshots, images, "
    "VM disks and keys. The file ca.pem is the CA certificate that clients need.",
    "/run/blixard/api.sock": "The HTTP API. Any user who can open it is an administrator.",
    "/run/blixard/grpc.sock": "The gRPC API. Any user who can open it is an administrator.",
}


def page() -> str:
    """Return the page as roff."""
    options = build_parser()
    out = Page("blixardd", 8, "run one node of a Blixard cluster")
    out.section("SYNOPSIS")
    options.prog = "blixardd"
    out.paragraph(options.format_usage().removeprefix("usage: "))
    out.section("DESCRIPTION")
    out.paragraph(
        "blixardd keeps the cluster's state in a log that is synced before a change is "
        "acknowledged, runs VMs through libvirt, and serves the API over Unix sockets and TLS. "
        "Guests keep running when the daemon stops or crashes."
    )
    _add_options(out, options)
    out.section("SIGNALS")
    out.entry("SIGTERM, SIGINT", "Shut down. Calls in progress have a few seconds to finish.")
    out.section("EXIT STATUS")
    out.entry("0", "Stopped by a signal.")
    out.entry(str(EXIT_FAILED), "The daemon failed. The log has the cause.")
    out.entry(str(EXIT_CONFIG), "The settings are invalid. Standard error lists each problem.")
    out.section("FILES")
    for path, meaning in FILES.items():
        out.entry(path, meaning)
    out.see_also(("blixard", 1), ("blixard.toml", 5), ("libvirtd", 8))
    return out.text()


def guard_page() -> str:
    """Return the guard's page as roff."""
    options = guard_main.build_parser()
    out = Page("blixard-guard", 8, "fence the highly available guests of a Blixard node")
    out.section("SYNOPSIS")
    out.paragraph(options.format_usage().removeprefix("usage: "))
    out.section("DESCRIPTION")
    out.paragraph(options.description or "")
    _add_options(out, options)
    out.see_also(("blixard", 1), ("blixardd", 8))
    return out.text()


def _add_options(out: Page, options: argparse.ArgumentParser) -> None:
    out.section("OPTIONS")
    for action in options._actions:
        names = ", ".join(action.option_strings)
        value = "" if action.nargs == 0 else f" {action.metavar or action.dest.upper()}"
        out.entry(names + value, (action.help or "") % vars(action))
