---
argument_specs:
  main:
    short_description: Form a cluster from hosts that run blixardd
    version_added: 0.4.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - The first host creates the cluster, and each other host joins with a single-use enrolment
        token. Existing members stay in the cluster.
      - If some of the hosts already form a cluster, the other hosts join that cluster.
    options:
      blixard_member_role:
        description:
          - The Raft role of the host. This is usually set as a group variable.
          - A V(voter) stores the log and votes. A V(learner) stores the log but does not vote. An
            V(agent) runs VMs and only follows the cluster state.
          - By default, the first seven nodes become voters, further nodes become agents, and
            existing nodes keep their roles.
        type: str
        choices: ["", voter, learner, agent]
        default: ""
      blixard_group:
        description:
          - The inventory group that contains all hosts of the cluster. A run that is limited to new
            hosts searches this group for the cluster to join.
        type: str
        default: blixard
      blixard_api_port:
        description: Port of the nodes' HTTPS API, which a host uses to join.
        type: int
        default: 8001
      blixard_replace:
        description:
          - The names of nodes whose hosts were reinstalled. Each of these hosts takes the place of
            its node, which keeps the VMs whose disks have survived.
          - This confirms that the former installations will never run again. A node that still
            answers is not replaced. Set the variable for one run, and not in the inventory.
        type: list
        elements: str
        default: []
        version_added: 0.19.0
  remove:
    short_description: Drain a node and remove it from the cluster
    version_added: 0.9.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Migrates all VMs of the node to other nodes, copies the images that only this node has, and
        removes the node. The play must include at least one other node of the cluster.
      - If a VM cannot migrate, or if the node has a volume that no VM uses, the run fails and the
        node stays in the cluster.
      - With C(blixard_consensus=etcd), the role also removes the node's etcd member, stops the
        node's daemon and deletes its etcd keys.
      - Nothing is uninstalled. Remove the host from the inventory afterwards.
    options:
      blixard_remove:
        description: The node's name in the cluster.
        type: str
        required: true
      blixard_data_lost:
        description:
          - Confirm that the node is permanently lost. The cluster deletes the records of the node's
            VMs and volumes, and of the images that only this node had.
          - The run fails if the node is still reachable.
        type: bool
        default: false
