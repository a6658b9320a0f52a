---
# The cluster's hosts, in the group blixard. The credential supplies endpoint, token and CA.
plugin: blixard.core.blixard
include: [nodes]
