---
blixard_rebuild_plans: "{{ ansible_play_hosts | map('extract', hostvars, 'blixard_rebuild_plan') | list }}"
blixard_rebuild_with_log: "{{ blixard_rebuild_plans | selectattr('has_log') | list }}"
blixard_rebuild_is_due: "{{ blixard_rebuild_with_log | length < blixard_rebuild_plans | length }}"

# A host with a log continues an interrupted run. Otherwise the host with the newest records goes first.
blixard_rebuild_candidates: >-
  {{ blixard_rebuild_with_log or blixard_rebuild_plans | rejectattr('obstacle')
     | sort(attribute='version.incarnation,version.log_index', reverse=true) }}
blixard_rebuild_first: "{{ blixard_rebuild_candidates | first }}"

# A witness has no description, and the cluster accepts it only after the other voters.
blixard_rebuild_joiners: >-
  {{ blixard_rebuild_plans | rejectattr('has_log') | rejectattr('host', 'eq', blixard_rebuild_first.host)
     | sort(attribute='version.incarnation', reverse=true) | map(attribute='host') | list }}

# -e NAME=a,b gives a string, in which 'node1' would also match 'node10'.
blixard_rebuild_absent: "{{ blixard_rebuild_absent_nodes | blixard.core.as_list }}"
