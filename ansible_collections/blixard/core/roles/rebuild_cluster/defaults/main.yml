---
# Documentation of these variables: ansible-doc -t role blixard.core.rebuild_cluster
blixard_rebuild_absent_nodes: []
blixard_api_port: 8001
