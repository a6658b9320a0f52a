---
galaxy_info:
  standalone: false
  description: Sets up Debian's etcd for the log of a Blixard cluster
