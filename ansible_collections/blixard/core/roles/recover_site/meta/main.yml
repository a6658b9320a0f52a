---
galaxy_info:
  standalone: false
  description: Rebuilds a lost cluster from backups, and brings its VMs back
