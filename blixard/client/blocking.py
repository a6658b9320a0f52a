"""Defines the blocking client for scripts, which runs an AsyncClient on its own event loop."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Sequence
from functools import wraps
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from blixard.client.address import DEFAULT_ENDPOINT, Address, from_environment
from blixard.client.aio import AsyncClient
from blixard.client.calls.base import log_warning
from blixard.client.loop_thread import LoopThread
from blixard.client.retry import RetryPolicy
from blixard.transport.endpoint import Endpoint

P = ParamSpec("P")
T = TypeVar("T")


def _blocking(
    method: Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Client, P], T]:
    """Wrap a coroutine method as a blocking method with the same signature and docstring."""

    @wraps(method)
    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._loop.run(method(self._client, *args, **kwargs))

    return call


def _blocking_stream(
    method: Callable[Concatenate[AsyncClient, P], AsyncGenerator[T, None]],
) -> Callable[Concatenate[Client, P], Generator[T, None, None]]:
    """Wrap a streaming method as a blocking generator. Closing the generator cancels the call."""

    @wraps(method)
    def call(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        return self._loop.iterate(lambda: method(self._client, *args, **kwargs))

    return call


class Client:
    """A blocking client for one cluster. It is a context manager, and usable from any thread.

    It has the same methods and arguments as AsyncClient, without ``await``.
    """

    def __init__(
        self,
        endpoint: str | Sequence[str] = DEFAULT_ENDPOINT,
        *,
        token: str = "",
        ca_file: str = "",
        caller: str = "",
        cert_file: str = "",
        timeout: float = 120.0,
        retry: RetryPolicy | None = None,
        members: bool = True,
        wire: Endpoint | None = None,
        on_warning: Callable[[str], None] = log_warning,
    ) -> None:
        self._client = AsyncClient(
            endpoint,
            token=token,
            ca_file=ca_file,
            caller=caller,
            cert_file=cert_file,
            timeout=timeout,
            retry=retry,
            members=members,
            wire=wire,
            on_warning=on_warning,
        )
        self._loop = LoopThread()

    @classmethod
    def from_environment(cls, *, timeout: float = 120.0) -> Self:
        """Create a client from the ``BLIXARD_*`` environment variables."""
        return cls(timeout=timeout, **from_environment(os.environ))

    @property
    def addresses(self) -> Sequence[Address]:
        """The endpoints in the order in which they are tried, most recent responder first."""
        return self._client.addresses

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exc: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections and stop the background thread."""
        try:
            self._loop.run(self._client.close())
        finally:
            self._loop.close()

    call = _blocking(AsyncClient.call)
    stream = _blocking_stream(AsyncClient.stream)

    build_user_data = _blocking(AsyncClient.build_user_data)
    create_vm = _blocking(AsyncClient.create_vm)
    update_vm = _blocking(AsyncClient.update_vm)
    apply_vm = _blocking(AsyncClient.apply_vm)
    start_vm = _blocking(AsyncClient.start_vm)
    start_vm_alone = _blocking(AsyncClient.start_vm_alone)
    stop_vm = _blocking(AsyncClient.stop_vm)
    pause_vm = _blocking(AsyncClient.pause_vm)
    resume_vm = _blocking(AsyncClient.resume_vm)
    restart_vm = _blocking(AsyncClient.restart_vm)
    reset_vm = _blocking(AsyncClient.reset_vm)
    clone_vm = _blocking(AsyncClient.clone_vm)
    rename_vm = _blocking(AsyncClient.rename_vm)
    export_vm = _blocking(AsyncClient.export_vm)
    import_vm = _blocking(AsyncClient.import_vm)
    foreign_domains = _blocking(AsyncClient.foreign_domains)
    adopt_vm = _blocking_stream(AsyncClient.adopt_vm)
    backup_vm = _blocking(AsyncClient.backup_vm)
    start_backup_operation = _blocking(AsyncClient.start_backup_operation)
    drill_vm_backup = _blocking(AsyncClient.drill_vm_backup)
    vm_backups = _blocking(AsyncClient.vm_backups)
    list_recovery_points = _blocking(AsyncClient.list_recovery_points)
    verify_vm_backups = _blocking_stream(AsyncClient.verify_vm_backups)
    delete_vm_backups = _blocking(AsyncClient.delete_vm_backups)
    restore_vm = _blocking(AsyncClient.restore_vm)
    restore_vm_disk = _blocking(AsyncClient.restore_vm_disk)
    restore_vm_firmware = _blocking(AsyncClient.restore_vm_firmware)
    browse_vm_backup = _blocking(AsyncClient.browse_vm_backup)
    restore_vm_file = _blocking(AsyncClient.restore_vm_file)
    backup_jobs = _blocking(AsyncClient.backup_jobs)
    vm_backup_stores = _blocking(AsyncClient.vm_backup_stores)
    init_vm_backup_store = _blocking(AsyncClient.init_vm_backup_store)
    delete_vm = _blocking(AsyncClient.delete_vm)
    vm_retention = _blocking(AsyncClient.vm_retention)
    set_vm_retention = _blocking(AsyncClient.set_vm_retention)
    maintenance_lock = _blocking(AsyncClient.maintenance_lock)
    acquire_maintenance_lock = _blocking(AsyncClient.acquire_maintenance_lock)
    renew_maintenance_lock = _blocking(AsyncClient.renew_maintenance_lock)
    release_maintenance_lock = _blocking(AsyncClient.release_maintenance_lock)
    restore_pause = _blocking(AsyncClient.restore_pause)
    recovery_plan = _blocking(AsyncClient.recovery_plan)
    set_restore_pause = _blocking(AsyncClient.set_restore_pause)
    declare_lost = _blocking(AsyncClient.declare_lost)
    deleted_vms = _blocking(AsyncClient.deleted_vms)
    unused_data = _blocking(AsyncClient.unused_data)
    adopt_unused_data = _blocking(AsyncClient.adopt_unused_data)
    delete_unused_data = _blocking(AsyncClient.delete_unused_data)
    cancel_live_copy = _blocking(AsyncClient.cancel_live_copy)
    recreate_vm_disk = _blocking(AsyncClient.recreate_vm_disk)
    undelete_vm = _blocking(AsyncClient.undelete_vm)
    purge_deleted_vm = _blocking(AsyncClient.purge_deleted_vm)
    list_vms = _blocking(AsyncClient.list_vms)
    vm = _blocking(AsyncClient.vm)
    wait_vm = _blocking(AsyncClient.wait_vm)
    wait_vm_update = _blocking(AsyncClient.wait_vm_update)
    console = _blocking_stream(AsyncClient.console)
    open_console = _blocking_stream(AsyncClient.open_console)
    exec_vm = _blocking_stream(AsyncClient.exec_vm)
    copy_to_vm = _blocking(AsyncClient.copy_to_vm)
    copy_from_vm = _blocking(AsyncClient.copy_from_vm)
    copy_directory_to_vm = _blocking(AsyncClient.copy_directory_to_vm)
    copy_directory_from_vm = _blocking(AsyncClient.copy_directory_from_vm)
    open_display = _blocking_stream(AsyncClient.open_display)

    migrate_vm = _blocking(AsyncClient.migrate_vm)
    operations = _blocking(AsyncClient.operations)
    operation = _blocking(AsyncClient.operation)
    wait_operation = _blocking(AsyncClient.wait_operation)
    follow_operation = _blocking_stream(AsyncClient.follow_operation)
    cancel_operation = _blocking(AsyncClient.cancel_operation)
    resolve_operation = _blocking(AsyncClient.resolve_operation)
    vm_usage = _blocking(AsyncClient.vm_usage)
    node_usage = _blocking(AsyncClient.node_usage)
    list_usage = _blocking(AsyncClient.list_usage)
    disk_space = _blocking(AsyncClient.disk_space)
    ha_status = _blocking(AsyncClient.ha_status)
    ha_plan = _blocking(AsyncClient.ha_plan)
    set_ha_armed = _blocking(AsyncClient.set_ha_armed)
    end_failover_wait = _blocking(AsyncClient.end_failover_wait)
    recover_vm = _blocking(AsyncClient.recover_vm)
    rebuild_vm = _blocking(AsyncClient.rebuild_vm)
    old_disks = _blocking(AsyncClient.old_disks)
    delete_old_disk = _blocking(AsyncClient.delete_old_disk)

    set_node_bmc = _blocking(AsyncClient.set_node_bmc)
    check_node_bmc = _blocking(AsyncClient.check_node_bmc)
    node_bmcs = _blocking(AsyncClient.node_bmcs)
    delete_node_bmc = _blocking(AsyncClient.delete_node_bmc)
    set_notification_target = _blocking(AsyncClient.set_notification_target)
    notification_targets = _blocking(AsyncClient.notification_targets)
    send_test_notification = _blocking(AsyncClient.send_test_notification)
    delete_notification_target = _blocking(AsyncClient.delete_notification_target)
    cordon_node = _blocking(AsyncClient.cordon_node)
    uncordon_node = _blocking(AsyncClient.uncordon_node)
    drain_node = _blocking(AsyncClient.drain_node)
    return_vms = _blocking(AsyncClient.return_vms)
    balance_cluster = _blocking(AsyncClient.balance_cluster)
    balancing_status = _blocking(AsyncClient.balancing_status)

    create_snapshot = _blocking(AsyncClient.create_snapshot)
    delete_snapshot = _blocking(AsyncClient.delete_snapshot)
    revert_vm = _blocking(AsyncClient.revert_vm)
    snapshots = _blocking(AsyncClient.snapshots)
    wait_snapshot = _blocking(AsyncClient.wait_snapshot)

    upload_image = _blocking(AsyncClient.upload_image)
    share_image = _blocking_stream(AsyncClient.share_image)
    fetch_image = _blocking_stream(AsyncClient.fetch_image)
    pull_image = _blocking_stream(AsyncClient.pull_image)
    image_catalog = _blocking(AsyncClient.image_catalog)
    verify_image = _blocking_stream(AsyncClient.verify_image)
    export_image = _blocking(AsyncClient.export_image)
    apply_image = _blocking(AsyncClient.apply_image)
    images = _blocking(AsyncClient.images)
    image = _blocking(AsyncClient.image)
    delete_image = _blocking(AsyncClient.delete_image)
    prefetch_image = _blocking(AsyncClient.prefetch_image)
    pin_image = _blocking(AsyncClient.pin_image)
    unpin_image = _blocking(AsyncClient.unpin_image)
    replicate_image = _blocking(AsyncClient.replicate_image)
    drop_image_copy = _blocking(AsyncClient.drop_image_copy)
    image_copies = _blocking(AsyncClient.image_copies)
    image_transfers = _blocking(AsyncClient.image_transfers)
    watch_image_transfers = _blocking_stream(AsyncClient.watch_image_transfers)
    cancel_image_transfer = _blocking(AsyncClient.cancel_image_transfer)
    image_rules = _blocking(AsyncClient.image_rules)
    set_image_rules = _blocking(AsyncClient.set_image_rules)

    whoami = _blocking(AsyncClient.whoami)
    allowed_actions = _blocking(AsyncClient.allowed_actions)
    create_token = _blocking(AsyncClient.create_token)
    create_certificate = _blocking(AsyncClient.create_certificate)
    tokens = _blocking(AsyncClient.tokens)
    revoke_token = _blocking(AsyncClient.revoke_token)
    create_sign_in_link = _blocking(AsyncClient.create_sign_in_link)
    sessions = _blocking(AsyncClient.sessions)

    policies = _blocking(AsyncClient.policies)
    set_policy = _blocking(AsyncClient.set_policy)
    delete_policy = _blocking(AsyncClient.delete_policy)
    check_policy = _blocking(AsyncClient.check_policy)
    quotas = _blocking(AsyncClient.quotas)
    tenant = _blocking(AsyncClient.tenant)
    quota = _blocking(AsyncClient.quota)
    set_quota = _blocking(AsyncClient.set_quota)
    remove_quota = _blocking(AsyncClient.remove_quota)
    set_backup_schedule = _blocking(AsyncClient.set_backup_schedule)
    backup_schedule = _blocking(AsyncClient.backup_schedule)
    backup_schedules = _blocking(AsyncClient.backup_schedules)
    delete_backup_schedule = _blocking(AsyncClient.delete_backup_schedule)
    prune_backup_schedule = _blocking(AsyncClient.prune_backup_schedule)
    set_offsite_copy = _blocking(AsyncClient.set_offsite_copy)
    offsite_copies = _blocking(AsyncClient.offsite_copies)
    start_offsite_copy = _blocking(AsyncClient.start_offsite_copy)
    run_offsite_copy = _blocking(AsyncClient.run_offsite_copy)
    delete_offsite_copy = _blocking(AsyncClient.delete_offsite_copy)

    members = _blocking(AsyncClient.members)
    set_member_role = _blocking(AsyncClient.set_member_role)
    remove_member = _blocking(AsyncClient.remove_member)
    resync_state = _blocking(AsyncClient.resync_state)
    transfer_leadership = _blocking(AsyncClient.transfer_leadership)
    enter_cluster = _blocking(AsyncClient.enter_cluster)
    leave_cluster = _blocking(AsyncClient.leave_cluster)
    create_enrolment = _blocking(AsyncClient.create_enrolment)
    enrolments = _blocking(AsyncClient.enrolments)
    revoke_enrolment = _blocking(AsyncClient.revoke_enrolment)
    backup_state = _blocking(AsyncClient.backup_state)
    member_certificate = _blocking(AsyncClient.member_certificate)
    renew_certificate = _blocking(AsyncClient.renew_certificate)
    transport_status = _blocking(AsyncClient.transport_status)
    locate_member = _blocking(AsyncClient.locate_member)

    audit_events = _blocking_stream(AsyncClient.audit_events)
    vm_events = _blocking(AsyncClient.vm_events)
    verify_audit = _blocking(AsyncClient.verify_audit)

    node_diagnostics = _blocking(AsyncClient.node_diagnostics)
    export_playbook = _blocking(AsyncClient.export_playbook)
    problems = _blocking(AsyncClient.problems)
    status = _blocking(AsyncClient.status)
    support_archive = _blocking_stream(AsyncClient.support_archive)
    watch = _blocking_stream(AsyncClient.watch)
    health = _blocking(AsyncClient.health)
    nodes = _blocking(AsyncClient.nodes)
    platform = _blocking(AsyncClient.platform)
    raise_platform = _blocking(AsyncClient.raise_platform)
    placement_rules = _blocking(AsyncClient.placement_rules)
    set_placement_rules = _blocking(AsyncClient.set_placement_rules)

    create_volume = _blocking(AsyncClient.create_volume)
    resize_volume = _blocking(AsyncClient.resize_volume)
    delete_volume = _blocking(AsyncClient.delete_volume)
    apply_volume = _blocking(AsyncClient.apply_volume)
    volume = _blocking(AsyncClient.volume)
    set_pool = _blocking(AsyncClient.set_pool)
    accept_empty_pool = _blocking(AsyncClient.accept_empty_pool)
    delete_pool = _blocking(AsyncClient.delete_pool)
    pool = _blocking(AsyncClient.pool)
    pools = _blocking(AsyncClient.pools)
    volumes = _blocking(AsyncClient.volumes)
    set_network = _blocking(AsyncClient.set_network)
    delete_network = _blocking(AsyncClient.delete_network)
    network = _blocking(AsyncClient.network)
    networks = _blocking(AsyncClient.networks)
    set_security_group = _blocking(AsyncClient.set_security_group)
    delete_security_group = _blocking(AsyncClient.delete_security_group)
    security_group = _blocking(AsyncClient.security_group)
    security_groups = _blocking(AsyncClient.security_groups)
    set_device_class = _blocking(AsyncClient.set_device_class)
    delete_device_class = _blocking(AsyncClient.delete_device_class)
    device_class = _blocking(AsyncClient.device_class)
    device_classes = _blocking(AsyncClient.device_classes)
    devices = _blocking(AsyncClient.devices)
