---
# Each task sets this itself, so that the operator's custom tasks keep their environment.
blixard_host_environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
