---
blixard_lock_quorum_timeout: 120 # the previous host may still be reconnecting
