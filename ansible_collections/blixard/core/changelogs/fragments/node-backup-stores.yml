---
minor_changes:
  - node role - lets the daemon write to the stores in ``backup.stores`` of ``blixard_settings``, also below
    ``/var/backups``, ``/home`` and ``/opt``.
