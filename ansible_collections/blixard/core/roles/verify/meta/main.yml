---
galaxy_info:
  standalone: false
  description: Tests a cluster with small temporary guests
