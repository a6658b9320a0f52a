---
minor_changes:
  - node role - add ``blixard_backup_keys``, which installs the keys of encrypted backup stores.
  - blixard_backup_info - return ``encrypted`` and ``key_id`` for each store.
  - blixard_backup - add ``state=file_restored``, which copies a file or a directory from a backup.
  - blixard_backup_info - list the files in a backup with ``include=files``.
