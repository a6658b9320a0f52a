"""The tables of `test_no_bypass.py`. Functions are listed as ``MODULE:NAME,NAME``."""

from __future__ import annotations

GATE_CALLS = {
    *("gate.admit", "admit_deletion", "admit_overwrite", "admit_replica", "admit_incoming"),
    *("admit_stale_restore", "gate.keep"),
}

OPERATIONS = {
    # Backends and storage drivers
    *("undefine", "migration_backend.receive", "copy_disk", "clone_disks"),
    *("snapshot_revert", "snapshot_delete", "clear_history", "roll_back", "use_replica"),
    *("remove_volume", "remove_root_disk", "retire", "revert_snapshot", "delete_snapshot"),
    # Files
    *("remove_directory", "remove_storage", "incoming_domain", "old_disks.remove", "put_back"),
    *("staging.discard", "replaced.discard", "staging.hand_over", "images.claim", "images.delete"),
    # Replicas
    *("replicas.remove", "store.remove", "locations.remove", "store.discard", "replicas.place"),
    *("create_from_disks", "replicas.lend", "take_back"),
    # Steps
    *("retire_copy", "execute_revert_step", "_install_root_image", "discard_images"),
}
"""The calls that destroy guest data. Their callers ask the gate, so their bodies need not."""

MECHANISMS = {
    "undefine": """
        hypervisor/fake/backend:_undefine hypervisor/fake/snapshot_files:remove_all
        hypervisor/libvirt/domain_calls:_undefine hypervisor/libvirt/domain/tpm_state:remove
    """,
    "migration_backend.receive": """
        hypervisor/disks/offline_stream:_link,_receive_file hypervisor/fake/migration:_receive
        hypervisor/libvirt/migration/incoming:_receive,_accept_domain,_restore_snapshots_and_memory
    """,
    "use_replica": """
        hypervisor/host/shared_files:link_or_copy,_copy
    """,
    "copy_disk": """
        hypervisor/disks/copy:copy_root_disk,finish
    """,
    "clone_disks": """
        hypervisor/disks/clone:create_atomically hypervisor/libvirt/checkpoints/clones:_commit_copy
        hypervisor/libvirt/checkpoints/rbd_clones:_clone,_remove
    """,
    "snapshot_delete": """
        hypervisor/fake/snapshot_files:remove hypervisor/libvirt/snapshots/calls:_delete
    """,
    "snapshot_revert": """
        hypervisor/libvirt/snapshots/calls:_revert hypervisor/host/nvram_tpm:restore_variables
    """,
    "retire": """
        hypervisor/storage/rbd_retired:_remove_if_unused
    """,
    "put_back": """
        hypervisor/disks/old_disks:_discard_interrupted_work
    """,
    "old_disks.remove": """
        hypervisor/disks/old_disks:remove
    """,
    "staging.discard": """
        hypervisor/disks/staging:discard
    """,
    "staging.hand_over": """
        hypervisor/disks/staging:hand_over
    """,
    "images.claim": """
        images/store:_remove
    """,
    "replicas.remove": """
        replication/index:remove_index replication/locations:_remove replication/store:remove
    """,
    "replicas.place": """
        replication/store:place
    """,
}
"""The functions that implement each of the `OPERATIONS`."""

EXEMPT = {
    "is the trash": """
        reconcile/deletion/trash:add,purge,_move,_rename,_remove_path,remove_domain
    """,
    "asks the gate in another function, or while holding the lock": """
        reconcile/images/replicas:_try_claim services/images/orphan_sweep:_remove
        reconcile/volume_files:install replication/receiving:receive
    """,
    "removes only the unfinished output of its own operation": """
        hypervisor/disks/copy:_begin,discard hypervisor/disks/pending:close
        hypervisor/disks/qemu_img:_make_empty hypervisor/disks/rewrite:_finish
        hypervisor/host/domain_dir:_prepare,_unlink hypervisor/host/streaming_disk:discard_copy
        hypervisor/libvirt/live_copy_calls:_prepare_target
        hypervisor/libvirt/snapshots/calls:_discard hypervisor/storage/rbd_bases:upload
        hypervisor/fake/content:truncate_torn_record,truncate_after_empty_record
        reconcile/volumes/moves:_remove_draft replication/pieces:add
        services/backup/restore_files:_download_image,write_root_as_volume
        services/backup/restore_image:restore_image
        services/importing/extra_disks:_remove_files services/importing/spool:_write
        services/staging/restore_staging:commit,keep_only_volumes,_discard
    """,
    "completes the new output of its own operation": """
        hypervisor/disks/pending:publish hypervisor/disks/qemu_img:create_qcow2_atomically
        hypervisor/disks/snapshot_copy:_keep_only_snapshots hypervisor/disks/staging:finish
        hypervisor/host/nvram_tpm:write replication/replica:_prepare
    """,
    "only provides a way to write, for which its caller is responsible": """
        hypervisor/disks/qemu_img:lend_to_sandbox hypervisor/host/files:write_private
        hypervisor/libvirt/domain/tpm_state:install
    """,
    "changes a file without losing any of the guest's data": """
        hypervisor/disks/snapshot_ids:release_id
        hypervisor/libvirt/domain/secure_boot:prepare_variables
    """,
    "replaces only lost firmware state": """
        reconcile/vm/firmware_files:replace
    """,
    "replaces the part of an interrupted snapshot, whose name the domain does not list": """
        hypervisor/disks/changes:create_snapshot hypervisor/storage/rbd:create_snapshot
    """,
    "rolls a lent replica back by its own index, and spares a VM's hard link to the file": """
        replication/store:load,promote services/unused/sources:_merge
    """,
    "removes a file whose content has just been merged or copied": """
        hypervisor/fake/changes:merge_changes hypervisor/host/live_disks:remove_overlay
        hypervisor/host/streaming_disk:commit
        hypervisor/libvirt/migration/changes:_remove_split_files
        hypervisor/libvirt/domain/tpm_state:prepare replication/index:remove_unreferenced
        replication/promotion:move_file
    """,
    "removes the rest of a replica whose disks have all been adopted": """
        services/unused/sources:clean_up
    """,
    "renames to an unused path": """
        hypervisor/disks/old_disks:_rename hypervisor/disks/staging:take_over
        hypervisor/host/live_disks:publish_draft,withdraw_unmerged
        hypervisor/storage/directory:_rename hypervisor/storage/rbd:rename
        services/staging/staged_images:finish_images
        services/unused/adoption:_move,_replace_lost_disk
        reconcile/deletion/keeping:rename_all reconcile/vm/old_disk_return:put_old_disk_back
    """,
    "removes a base image without clones, which is a cache of the image store": """
        hypervisor/storage/rbd_bases:_remove
    """,
    "adds or removes a pool's copy of an image, which no disk has as its backing file": """
        hypervisor/host/pool_images:remove_copies,_copy_data,link_copies
    """,
    "stores the current firmware state": """
        hypervisor/host/nvram_tpm:write_or_remove hypervisor/storage/directory:save_state
        hypervisor/host/nvram_tpm:store_for_snapshot hypervisor/libvirt/domain/nvram:write_variables
        reconcile/replication/old_disk_loop:_save_tpm_state reconcile/vm/takeover:_import_snapshots
        reconcile/vm/live_copy_files:keep_replaced_files
    """,
    "removes a checkpoint or its scratch files": """
        hypervisor/disks/changes:delete_rollback_point
        hypervisor/libvirt/checkpoints/backup_job:clean_up
        hypervisor/libvirt/checkpoints/scratch:_format
        hypervisor/disks/qemu_nbd:serve_to_guest,_listen_for_guest
        hypervisor/libvirt/checkpoints/disk_readers:find_unchanged_files
        hypervisor/libvirt/checkpoints/rbd_checkpoints:drop,_drop_outdated
    """,
    "touches no guest data": """
        hypervisor/disks/staging:allow_cleanup hypervisor/fake/backend:_remove_definition
        hypervisor/fake/live_copy:_merge hypervisor/fake/migration:_tear_down,_send_offline
        hypervisor/fake/store:remove hypervisor/fake/streaming:_end_streaming
        hypervisor/host/console_boot:mark_boot hypervisor/host/description_files:save
        hypervisor/host/image_socket:remove hypervisor/host/migration_sockets:remove
        hypervisor/host/migration_tls:clear hypervisor/host/permit_files:open,enforce,_remove
        hypervisor/host/pools:attach,_create_once hypervisor/libvirt/domain/names:rename
        hypervisor/libvirt/domain_calls:rename hypervisor/libvirt/migration/console_history:compact
        hypervisor/libvirt/migration/outgoing:_send_files reconcile/migration/incoming_notes:remove
        reconcile/deletion/entries:mark_purging,forget replication/unverified:remove
        services/importing/adopt:_copy_disks services/staging/restore_journal:remove_journal
    """,
    "writes only the node's own records or generated files": """
        hypervisor/host/capture_markers:advance,hand_over,remove
        hypervisor/disks/old_disks:_set_volume_aside
        reconcile/vm/cloud_init_results:_write
        hypervisor/disks/staging:_add_image hypervisor/host/domain_dir:_write_if_changed
        hypervisor/host/lock_process:_hold,_is_locked hypervisor/host/permit_files:_write
        hypervisor/libvirt/host/accelerator:can_run_guest
        hypervisor/libvirt/migration/overlays:allow_writes reconcile/deletion/entries:save
        reconcile/host/autostart_loop:_save_record reconcile/host/start_without_quorum:_save_records
        reconcile/live_copy/job:write_disk,save_checkpoint reconcile/migration/incoming_notes:write
        replication/checksums:__init__ replication/health:write replication/index:write
        services/cluster/resync:_replace_state services/staging/restore_journal:write_journal
    """,
}
"""The functions that need no gate, by reason."""
