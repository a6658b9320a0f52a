---
galaxy_info:
  standalone: false
  description: Runs a relay that connects Blixard nodes behind NAT
