---
minor_changes:
  - "node role - ``blixard_consensus: etcd`` sets up Debian's etcd by the new role ``blixard.core.etcd``, with TLS,
    compaction and backups."
  - node role - it refuses to give a host another engine than the one that has its log.
  - The playbook ``blixard.core.restore_etcd`` puts that etcd back to a backup.
  - cluster role - the entry point ``remove`` takes the node's member out of that etcd.
  - rolling_migration role - a host with a member of that etcd is taken only when etcd can do without it.
