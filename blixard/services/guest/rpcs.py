"""Declares the RPCs for running commands and copying files through the guest agent."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import optional
from blixard.model.syntax.validate import SHA256
from blixard.services.base.rpc import Rpc
from blixard.services.guest import agent
from blixard.services.validation import guest as guest_checks
from blixard.services.validation.fields import NAME, SIZE, seconds

RPCS = (
    Rpc(
        r.ExecInVmRequest,
        agent.exec_in_vm,
        {
            **NAME,
            "command": guest_checks.COMMAND,
            "environment": guest_checks.ENVIRONMENT,
            "stdin": guest_checks.STDIN,
            "timeout_seconds": seconds(guest_checks.EXEC_SECONDS_MAX),
        },
        check=guest_checks.check_arguments_size,
    ),
    Rpc(
        r.CopyToVmRequest,
        agent.copy_to_vm,
        {
            **NAME,
            **guest_checks.PATH_RULES,
            "mode": guest_checks.MODE,
            "size_bytes": SIZE,
            "sha256": optional(SHA256),
        },
        check=guest_checks.check_file_or_directory,
    ),
    Rpc(
        r.CopyFromVmRequest,
        agent.copy_from_vm,
        {**NAME, **guest_checks.PATH_RULES},
        check=guest_checks.check_file_or_directory,
    ),
)
