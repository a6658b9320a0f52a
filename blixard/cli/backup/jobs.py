"""``blixard vm backup list --running``: shows the backups and restores that are in progress."""

from __future__ import annotations

from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.views.records import format_time
from blixard.model.requests import BackupJob
from blixard.model.syntax.sizes import format_bytes

_HEADERS = ("VM", "KIND", "BACKUP", "NODE", "STORE", "SCHEDULE", "STARTED", "PROGRESS")


async def show_jobs(session: Session, name: str, *, store: str, node: str, tenant: str) -> None:
    """Print the running jobs that match every filter. An empty filter matches all jobs."""
    reply = await session.client.backup_jobs(name, node=node)
    jobs = [job for job in reply.jobs if store in {"", job.store} and tenant in {"", job.tenant}]
    session.show_list(jobs, [job.backup for job in jobs], lambda: table(_HEADERS, map(_row, jobs)))
    if reply.unreachable_nodes:
        nodes = ", ".join(reply.unreachable_nodes)
        session.print_warning(f"no response from {nodes}: jobs that run there are not listed")


def _row(job: BackupJob) -> tuple[str, ...]:
    progress = f"{format_bytes(job.done_bytes)} of {format_bytes(job.total_bytes)}"
    return (
        *(job.name, job.kind.value, job.backup, job.node, job.store, job.schedule),
        format_time(job.started_at_ms),
        progress if job.total_bytes else "",
    )
