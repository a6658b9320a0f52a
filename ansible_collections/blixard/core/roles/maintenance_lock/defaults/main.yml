---
# Documentation of these variables: ansible-doc -t role blixard.core.maintenance_lock
blixard_lock_timeout: 0
blixard_lock_ttl: 60
blixard_lock_owner: ""
blixard_lock_reason: maintenance
blixard_lock_quorum: keep_if_possible
blixard_lock_node_goes_down: true
