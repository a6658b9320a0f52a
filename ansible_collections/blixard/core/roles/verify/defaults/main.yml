---
# Documentation of these variables: ansible-doc -t role blixard.core.verify
blixard_verify_allow_emulation: false
blixard_verify_min_mtu: 1500
blixard_verify_min_mbit: 900
blixard_verify_max_flush_ms: 10
blixard_verify_skip: []
blixard_verify_fence_host: ""
blixard_verify_image: ""
blixard_verify_own_image: ""
blixard_verify_own_vm: {}
blixard_verify_report: ""
blixard_verify_timeout: 120
blixard_verify_time_limit: 3600
blixard_verify_cleanup_only: false
