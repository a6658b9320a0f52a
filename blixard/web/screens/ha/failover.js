// The manual failover of all VMs of a failed host.
import { useState } from "preact/hooks";
import { BulkChangeDialog, Button, Notice, openDialog, Time } from "../../components/index.js";
import { duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useNodes, useVms } from "../../store/cluster.js";

const RECOVER = "VmService/RecoverVm";

/** A notice for each unreachable host. */
export function FailedHosts() {
  const failed = [...useNodes().values()].filter((node) => node.silent_since_ms > 0);
  return failed.map((node) => html`<${FailedHostNotice} key=${node.name} node=${node} />`);
}

/** @param {{node: Schema<"Node">}} props */
export function FailedHostNotice({ node }) {
  const action =
    node.vms > 0 &&
    html`<${Button} small needs=${RECOVER} onClick=${() => openDialog(FailoverDialog, { node })}>Fail over VMs<//>`;
  return html`<${Notice} tone="danger" title=${`${node.name} is unreachable`} actions=${action}>
    The host stopped answering <${Time} ms=${node.silent_since_ms} />.${" "}
    ${node.vms > 0 && "Its VMs may still be running. Only VMs with high availability fail over automatically."}
  <//>`;
}

/** @param {Schema<"RecoverVmReply">} reply */
function describeFailover({ vm, recovery }) {
  if (!recovery) return "Nothing to change";
  if (vm?.status.state === "deleting") return `${recovery.target} finishes the deletion`;
  const lag = duration(Math.max(0, recovery.at_ms - recovery.copy_at_ms) / 1000);
  const fromReplica = recovery.off_since ? "and loses no data" : `from a replica that is ${lag} old`;
  const loss = recovery.from_pool ? "and loses only unflushed writes" : fromReplica;
  const action = recovery.starts ? "Starts on" : "Stays stopped, and fails over to";
  return [`${action} ${recovery.target} ${loss}`, ...recovery.notes].join(". ");
}

/** @param {{node: Schema<"Node">, onClose: () => void}} props */
export function FailoverDialog({ node, onClose }) {
  const vms = useVms();
  // The list is fixed when the dialog opens, because each VM leaves the host as it fails over.
  const [items] = useState(() =>
    [...vms.values()]
      .filter((vm) => vm.node === node.name)
      .map(({ name, uuid }) => ({
        name,
        uuid,
        method: RECOVER,
        request: { name, from_node: node.name, host_is_off: true },
        dryRun: true,
      })),
  );
  return html`<${BulkChangeDialog} kind="host.failover" title=${`Fail over the VMs of ${node.name}`} confirm="Fail over" danger
    items=${items} describe=${describeFailover} doneText="Failed over" typeToConfirm=${node.name} onClose=${onClose}>
    <${Notice} tone="warn" title=${`Make sure that ${node.name} is powered off`}>
      If the host is still running, each VM will run twice (split brain).
    <//>
    <p class="muted">A VM on a shared pool keeps its disks. Any other VM starts from its replica, and loses the writes after the last replication.</p>
  <//>`;
}
