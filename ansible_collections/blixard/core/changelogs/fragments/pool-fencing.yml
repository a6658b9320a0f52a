---
minor_changes:
  - blixard_pool, blixard_pool_info - return each node's file system, its mount options,
    and whether the mount is safe for automatic failover.
  - blixard_pool - warn about a mount that is unsafe for automatic failover.
