---
# Documentation of these variables: ansible-doc -t role blixard.core.host_network
blixard_host_network: []
blixard_host_network_timeout: 120
blixard_host_network_peers: []
blixard_host_network_compare: [addresses, routes, dns]
