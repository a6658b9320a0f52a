---
# Distribute an image version to nodes before VMs need it:
#   ansible-playbook blixard.core.image_rollout -e image_name=debian -e image_version=13.2 -e image_path=debian.qcow2
# Nodes fetch the image from each other, and transfer only the data that older versions do not
# contain. The playbook is idempotent, and waits for transfers that are still in progress.
- name: Roll out an image
  hosts: localhost
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    image_version: "1"
    image_nodes: [all] # node names, or labels such as zone=b
    image_keep: 0 # keep this many of the newest versions, and all versions in use; 0 keeps all versions
  tasks:
    - name: Distribute the image to the nodes
      blixard.core.blixard_image:
        name: "{{ image_name }}"
        version: "{{ image_version }}"
        path: "{{ image_path | default(omit) }}"
        url: "{{ image_url | default(omit) }}"
        sha256: "{{ image_sha256 | default(omit) }}"
        prefetched: "{{ image_nodes }}"
      register: rollout

    - name: Show the bytes that each node sent
      ansible.builtin.debug:
        msg:
          sent by nodes that had the image: "{{ rollout.transferred.origin }}"
          forwarded by other nodes: "{{ rollout.transferred.peers }}"
      when: not ansible_check_mode

    - name: List the versions of the image
      blixard.core.blixard_image_info:
        name: "{{ image_name }}"
      register: known
      when: image_keep | int > 0

    - name: Delete old versions that no VM uses
      blixard.core.blixard_image:
        name: "{{ item.name }}"
        version: "{{ item.version }}"
        state: absent
      loop: >-
        {{ (known.images | sort(attribute='created_at_ms', reverse=true))[image_keep | int :]
        | rejectattr('used_by') | rejectattr('version', 'eq', image_version | string) }}
      loop_control:
        label: "{{ item.name }}:{{ item.version }}"
      when: image_keep | int > 0
