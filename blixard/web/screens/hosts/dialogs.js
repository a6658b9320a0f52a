// The dialogs that take a host out of service, bring it back, and even out the load.
import { useState } from "preact/hooks";
import { ChangeDialog, Checkbox, NumberField, openDialog, SelectField, TextField } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { FailoverDialog } from "../ha/failover.js";
import { ACQUIRE, AcquireLockDialog } from "./lock.js";
import { LIST_UNUSED, UnusedDataDialog } from "./unused-data.js";

/** @typedef {{node: Schema<"Node">, onClose: () => void}} HostDialogProps */

const UNMOVABLE = [
  { value: "refuse", label: "Do not start the drain" },
  { value: "shut_down", label: "Shut the VM down until the host returns" },
  { value: "leave", label: "Leave the VM running on the host" },
];
const RETURNING = [
  { value: "all", label: "VMs whose home is this host, and drained VMs without a home" },
  { value: "pinned", label: "Only VMs whose home is this host" },
];

/**
 * The menu items for a host in its current state.
 * @param {Schema<"Node">} node
 */
export function hostActions(node) {
  const isActive = node.state === "active";
  /** @param {(props: HostDialogProps) => Children} dialog */
  const open = (dialog) => () => openDialog(dialog, { node });
  return [
    node.state !== "drained" && {
      label: "Drain",
      icon: "drain",
      needs: "NodeService/DrainNode",
      onSelect: open(DrainDialog),
    },
    isActive && { label: "Cordon", icon: "cordon", needs: "NodeService/CordonNode", onSelect: open(CordonDialog) },
    (!isActive || node.unstable) && {
      label: "Uncordon",
      icon: "check",
      needs: "NodeService/UncordonNode",
      onSelect: open(UncordonDialog),
    },
    { label: "Return VMs", icon: "migrate", needs: "NodeService/ReturnVms", onSelect: open(ReturnDialog) },
    { label: "Acquire maintenance lock", icon: "lock", needs: ACQUIRE, onSelect: open(AcquireLockDialog) },
    !node.silent_since_ms && {
      label: "Unused data",
      icon: "restore",
      needs: LIST_UNUSED,
      onSelect: () => openDialog(UnusedDataDialog, { node: node.name }),
    },
    node.silent_since_ms > 0 &&
      node.vms > 0 && {
        label: "Fail over VMs",
        icon: "replica",
        needs: "VmService/RecoverVm",
        danger: true,
        onSelect: open(FailoverDialog),
      },
  ];
}

/** @param {{value: string, onChange: (value: string) => void}} props */
function ReasonField({ value, onChange }) {
  return html`<${TextField} label="Reason" name="reason" placeholder="New kernel" value=${value} onChange=${onChange}
    hint="Optional. Shown with the host, and to anyone who tries to start a VM there." />`;
}

/** @param {HostDialogProps} props */
export function DrainDialog({ node, onClose }) {
  const [reason, setReason] = useState("");
  const [unmovable, setUnmovable] = useState("refuse");
  const [allVms, setAllVms] = useState(false);
  return html`<${ChangeDialog} kind="host.drain" title=${`Drain ${node.name}`} confirm="Drain" dryRun hasLongPlan
    method="NodeService/DrainNode" request=${{ name: node.name, reason, unmovable, all_vms: allVms }}
    success=${`Draining ${node.name}`} onClose=${onClose}>
    <p class="muted">A drain cordons the host and live-migrates its running VMs, so that you can service the host.</p>
    <${ReasonField} value=${reason} onChange=${setReason} />
    <${SelectField} label="If a VM cannot migrate" name="unmovable" options=${UNMOVABLE} value=${unmovable}
      onChange=${setUnmovable} />
    <${Checkbox} label="Also migrate stopped VMs" name="all_vms" value=${allVms} onChange=${setAllVms}
      hint="Do this before you remove the host from the cluster." />
  <//>`;
}

/** @param {HostDialogProps} props */
function CordonDialog({ node, onClose }) {
  const [reason, setReason] = useState("");
  return html`<${ChangeDialog} kind="host.cordon" title=${`Cordon ${node.name}`} confirm="Cordon"
    method="NodeService/CordonNode" request=${{ name: node.name, reason }}
    summary=${`${node.name} will accept no new VMs and start none. Its running VMs keep running.`}
    success=${`Cordoned ${node.name}`} onClose=${onClose}>
    <${ReasonField} value=${reason} onChange=${setReason} />
  <//>`;
}

/** @param {HostDialogProps} props */
export function UncordonDialog({ node, onClose }) {
  const effect = node.state === "draining" ? "The running drain ends." : "VMs that a drain shut down start again.";
  const trust = node.unstable ? " The host's failures are forgotten." : "";
  return html`<${ChangeDialog} kind="host.uncordon" title=${`Uncordon ${node.name}`} confirm="Uncordon"
    method="NodeService/UncordonNode" request=${{ name: node.name }}
    summary=${`${node.name} will accept VMs again. ${effect}${trust} No VM migrates back.`}
    success=${`Uncordoned ${node.name}`} onClose=${onClose} />`;
}

/** @param {HostDialogProps} props */
export function ReturnDialog({ node, onClose }) {
  const [which, setWhich] = useState("all");
  return html`<${ChangeDialog} kind="host.return" title=${`Return VMs to ${node.name}`} confirm="Return VMs" dryRun
    method="NodeService/ReturnVms" request=${{ name: node.name, which, uncordon: true }}
    success=${`Returning VMs to ${node.name}`} onClose=${onClose}>
    <p class="muted">The host accepts VMs again, and the selected VMs migrate back to it.</p>
    <${SelectField} label="VMs to return" name="which" options=${RETURNING} value=${which} onChange=${setWhich} />
  <//>`;
}

/** @param {{onClose: () => void}} props */
export function RebalanceDialog({ onClose }) {
  const [moves, setMoves] = useState(0);
  const [byLoad, setByLoad] = useState(false);
  return html`<${ChangeDialog} kind="host.rebalance" title="Rebalance the cluster" confirm="Rebalance" dryRun
    method="ClusterService/BalanceCluster" request=${{ moves: moves || 0, by_load: byLoad }}
    success="Rebalancing the cluster" onClose=${onClose}>
    <p class="muted">Rebalancing live-migrates a few VMs to even out the hosts' allocated memory.</p>
    <${Checkbox} label="Use the measured load instead" name="by_load" value=${byLoad} onChange=${setByLoad}
      hint="Migrates VMs only away from hosts whose CPU or memory usage stays high." />
    <${NumberField} label="Maximum number of migrations" name="moves" min=${0} value=${moves} onChange=${setMoves}
      hint="0 allows as many as improve the balance." />
  <//>`;
}
