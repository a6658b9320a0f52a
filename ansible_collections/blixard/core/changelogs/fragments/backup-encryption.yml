---
minor_changes:
  - node role - add ``blixard_backup_keys``, which installs the keys of encrypted backup stores.
  - blixard_backup_info - return ``encrypted`` and ``key_id`` for each store.
