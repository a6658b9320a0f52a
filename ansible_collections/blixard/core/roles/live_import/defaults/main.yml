---
# Documentation of these variables: ansible-doc -t role blixard.core.live_import
blixard_import_networks: []
blixard_import_pool: ""
blixard_import_tenant: ""
blixard_import_address: ""
blixard_import_port: 0
blixard_import_user: ""
blixard_import_shutdown_seconds: 300
blixard_import_start_seconds: 300
blixard_import_wait_for: [auto]
blixard_import_wait_for_copy: true
