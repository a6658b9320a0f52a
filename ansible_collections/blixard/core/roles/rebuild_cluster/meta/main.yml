---
galaxy_info:
  standalone: false
  description: Rebuilds a cluster that has lost all Raft logs, without a state backup
