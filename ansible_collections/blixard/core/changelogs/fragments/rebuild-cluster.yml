---
minor_changes:
  - Add the playbook ``blixard.core.rebuild_cluster``, which rebuilds a cluster without Raft logs or a state backup.
