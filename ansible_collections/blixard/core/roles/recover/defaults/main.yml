---
# Documentation of these variables: ansible-doc -t role blixard.core.recover
blixard_recover_lost_nodes: []
blixard_recover_replaced_drives: []
blixard_recover_confirm: ""
