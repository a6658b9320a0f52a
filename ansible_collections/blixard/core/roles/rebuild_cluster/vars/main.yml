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

# The host that is joining, and its former role.
blixard_rebuild_own: "{{ hostvars[blixard_rebuild_joiner].blixard_rebuild_plan }}"
blixard_rebuild_node: "{{ blixard_rebuild_own.node }}"
blixard_rebuild_token_options:
  - --role
  - >-
    {{ blixard_rebuild_first.members[blixard_rebuild_node]
       | default(blixard_rebuild_own.members[blixard_rebuild_node])
       | default('voter' if hostvars[blixard_rebuild_joiner].blixard_witness | default(false) | bool
                 else 'learner') }}

# -e NAME=a,b gives a string, in which 'node1' would also match 'node10'.
blixard_rebuild_absent: "{{ blixard_rebuild_absent_nodes | blixard.core.as_list }}"
