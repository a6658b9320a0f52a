---
minor_changes:
  - blixard_backup, blixard_backup_info - ``store`` can name an S3 bucket, and ``include`` accepts ``buckets``.
  - node role - add ``blixard_backup_buckets``, which installs the endpoints and credentials of S3 buckets.
