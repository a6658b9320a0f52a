---
minor_changes:
  - blixard_backup - add ``data_lost``, which is needed to delete the best reachable copy of an existing VM.
  - blixard_backup - a restore without ``backup`` uses the newest good backup, and returns the reason as ``selection``.
  - blixard_backup_info - a bad backup has the key ``verdict``, and ``default_backup`` is the newest good backup.
