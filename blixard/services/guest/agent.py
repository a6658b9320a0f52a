"""Implements the methods that run programs and copy files through the QEMU guest agent.

Each call is recorded in the audit log, with its program or path, before it runs.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import PurePosixPath

from blixard.hypervisor.contract.agent import GuestCommand, GuestExit, GuestFile, GuestOutput
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.services.audit.service import recording_outcome
from blixard.services.base.context import CallContext
from blixard.services.guest.migrated_sessions import migration_errors

DEFAULT_EXEC_SECONDS = 60
DEFAULT_FILE_MODE = 0o644
SUBJECT_CHARACTERS_MAX = 256

_OFF = {VmState.CREATING, VmState.STOPPED, VmState.FAILED, VmState.DELETING}


async def exec_in_vm(
    ctx: CallContext, request: r.ExecInVmRequest
) -> AsyncIterator[r.ExecInVmReply]:
    """Run a program in the guest, and stream its output followed by its exit status.

    :raises BlixardError: if the guest agent is unavailable or cannot run the program.
    """
    record = _running_vm(ctx, request.name)
    command = GuestCommand(
        argv=request.command,
        stdin=request.stdin,
        environment=request.environment,
        timeout_seconds=float(request.timeout_seconds or DEFAULT_EXEC_SECONDS),
    )
    consequence = f"the result of {command.argv[0]!r} is unknown, and the program may still run"
    async with (
        _audited(ctx, record, f"command={request.command[0]}") as audit_fields,
        migration_errors(ctx.node_ctx, record, consequence, Reason.EXEC_INTERRUPTED),
        aclosing(ctx.node_ctx.hypervisor().run_in_guest(record.uuid, command)) as outputs,
    ):
        async for output in outputs:
            if isinstance(output, GuestExit):
                audit_fields.append(
                    f"signal={output.signal}" if output.signal else f"exit_code={output.exit_code}"
                )
            yield exec_item(output)


def exec_item(output: GuestOutput | GuestExit) -> r.ExecInVmReply:
    """Convert a program's output or exit status to a reply item."""
    if isinstance(output, GuestOutput):
        return r.ExecInVmReply(stdout=output.stdout, stderr=output.stderr)
    return r.ExecInVmReply(
        exited=True,
        exit_code=output.exit_code,
        signal=output.signal,
        truncated=output.truncated,
    )


async def copy_to_vm(ctx: CallContext, request: r.CopyToVmRequest) -> r.CopyToVmReply:
    """Write the call's body to a file in the guest, or unpack it into a directory.

    :raises BlixardError: if the guest agent is unavailable or cannot write the file;
        INVALID_ARGUMENT if the body does not have the declared size or hash.
    """
    body = ctx.call.body
    assert body is not None
    record = _running_vm(ctx, request.name)
    consequence = (
        f"{request.path or request.directory} may be incomplete in the guest; copy it again"
    )
    hypervisor, body = ctx.node_ctx.hypervisor(), _verified_body(request, body)
    async with (
        _audited(ctx, record, _audit_subject(request)),
        migration_errors(ctx.node_ctx, record, consequence),
    ):
        if request.directory:
            file = await hypervisor.write_directory(
                record.uuid, _normalized_directory(request), body
            )
        else:
            mode = request.mode or DEFAULT_FILE_MODE
            file = await hypervisor.write_to_guest(record.uuid, request.path, mode, body)
    return r.CopyToVmReply(
        size_bytes=file.size_bytes, mode=file.mode, sha256=file.sha256, verified=file.verified
    )


async def copy_from_vm(
    ctx: CallContext, request: r.CopyFromVmRequest
) -> AsyncIterator[r.CopyFromVmReply]:
    """Stream a guest file or directory: first its metadata, then its bytes, then its hash.

    :raises BlixardError: if the guest agent is unavailable or cannot read the file.
    """
    record = _running_vm(ctx, request.name)
    hypervisor = ctx.node_ctx.hypervisor()
    read = hypervisor.read_directory if request.directory else hypervisor.read_from_guest
    path = request.path or _normalized_directory(request)
    async with (
        _audited(ctx, record, _audit_subject(request)),
        migration_errors(ctx.node_ctx, record, f"{path} was not copied completely; copy it again"),
        aclosing(read(record.uuid, path)) as parts,
    ):
        async for part in parts:
            yield copy_item(part)


def _audit_subject(request: r.CopyToVmRequest | r.CopyFromVmRequest) -> str:
    return f"directory={request.directory}" if request.directory else f"path={request.path}"


def _normalized_directory(request: r.CopyToVmRequest | r.CopyFromVmRequest) -> str:
    """Return the normalized directory. For example, ``/etc/`` and ``/etc/.`` become ``/etc``."""
    return str(PurePosixPath(request.directory))


def copy_item(part: GuestFile | bytes) -> r.CopyFromVmReply:
    """Convert a file's metadata or a part of its content to a reply item."""
    if isinstance(part, bytes):
        return r.CopyFromVmReply(data=part)
    return r.CopyFromVmReply(
        size_bytes=part.size_bytes,
        mode=part.mode,
        done=bool(part.sha256),
        sha256=part.sha256,
        verified=part.verified,
    )


def _running_vm(ctx: CallContext, name: str) -> VmRecord:
    record = ctx.node_ctx.vm(name)
    if record.state in _OFF:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {record.name} is {record.state}: the guest agent is available only while the VM "
            "is running",
            field="name",
        )
    return record


@asynccontextmanager
async def _audited(ctx: CallContext, record: VmRecord, subject: str) -> AsyncIterator[list[str]]:
    """Record an access to a guest before it begins, and its outcome afterwards."""
    subject = subject[:SUBJECT_CHARACTERS_MAX]
    await ctx.commit_preliminary(c.NoteGuestAccess(uuid=record.uuid, subject=subject))
    with recording_outcome(ctx, f"vm/{record.name}", record.owner, (subject,)) as fields:
        yield fields


async def _verified_body(
    request: r.CopyToVmRequest, body: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    """Yield the body, and raise if its size or hash differs from the request."""
    hasher, size = hashlib.sha256(), 0
    async for data in body:
        hasher.update(data)
        size += len(data)
        if request.size_bytes and size > request.size_bytes:
            raise invalid("size_bytes", f"received more than {request.size_bytes} bytes")
        yield data
    if request.size_bytes and size != request.size_bytes:
        raise invalid("size_bytes", f"received {size} bytes, expected {request.size_bytes}")
    if request.sha256 and hasher.hexdigest() != request.sha256:
        raise invalid(
            "sha256", f"does not match the received data, whose SHA-256 is {hasher.hexdigest()}"
        )
