---
galaxy_info:
  standalone: false
  description: Sets up Debian's etcd as the consensus engine of a Blixard cluster
