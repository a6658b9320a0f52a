---
blixard_recovery_has_state_backup: >-
  {{ [blixard_recover_state_file | default(''), blixard_recover_bucket | default('')] is any }}
blixard_recovery_directory_pools: >-
  {{ blixard_pools | default([]) | blixard.core.as_list('dict') | selectattr('path', 'defined') | list }}

# A host that --limit excludes counts as unreachable.
blixard_recovery_findings: >-
  {%- set findings = [] -%}
  {%- for host in groups.blixard -%}
  {%- set excluded = {'host': host, 'is_reachable': false, 'error': 'excluded by --limit'} -%}
  {%- set _ = findings.append(hostvars[host].blixard_recovery_found | default(excluded)) -%}
  {%- endfor -%}
  {{ findings }}

blixard_recovery_node_options: >-
  {{ blixard_recovery.nodes | map('regex_replace', '^', '--node=') | list
     + blixard_recovery.lost_nodes | map('regex_replace', '^', '--lost-node=') | list }}
blixard_recovery_is_seed: "{{ inventory_hostname == blixard_recovery.seed }}"
blixard_recovery_vms: >-
  {{ (hostvars[blixard_recovery.seed or inventory_hostname].blixard_recovery_forecast.stdout
      | default('{"vms": []}') | from_json).vms }}
