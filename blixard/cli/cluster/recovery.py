"""``blixard cluster recovery``: the steps after a restore of the cluster state."""

from __future__ import annotations

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.views.records import format_time
from blixard.model.restore_pause import RestorePause

_PAUSED_WORK = "backup schedules, off-site copies, pruning and cleanup"


@command("cluster recovery status")
async def status(session: Session) -> None:
    """Show whether the cluster is paused, or is a rehearsal.

    Examples:
        blixard cluster recovery status
    """
    current = await session.client.restore_pause()
    session.show({"pause": current}, lambda: f"{_describe(current)}\n")


@command("cluster recovery pause")
async def pause(session: Session) -> None:
    """Pause backups and cleanup, as a state restore does.

    A backup or an off-site run that has already begun continues.

    Examples:
        blixard cluster recovery pause
    """
    reply = await session.client.set_restore_pause(paused=True)
    session.show_result(reply, _describe(reply.pause))


@command("cluster recovery resume")
async def resume(session: Session) -> None:
    """Resume backups and cleanup after a state restore.

    Check the data of the VMs first. Overdue backups start at once, and the retention rules then
    delete older backups.

    Examples:
        blixard cluster recovery resume
    """
    reply = await session.client.set_restore_pause(paused=False)
    session.show_result(reply, _describe(reply.pause))


def _describe(current: RestorePause | None) -> str:
    if current is None:
        return f"{_PAUSED_WORK} are active"
    mode = "this cluster is a rehearsal" if current.rehearsal else f"{_PAUSED_WORK} are paused"
    return f"{mode} (state of {format_time(current.state_at_ms)})"
