---
# Documentation of these variables: ansible-doc -t role blixard.core.cluster
blixard_member_role: ""
blixard_group: blixard
blixard_api_port: 8001
blixard_replace: []
blixard_data_lost: false
