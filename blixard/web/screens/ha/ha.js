// High availability: which VMs are protected, and what the loss of each host would do.
import { useCall } from "../../api/hooks.js";
import {
  Badge,
  Button,
  Card,
  ChangeDialog,
  Empty,
  HostLink,
  Loaded,
  Notice,
  openDialog,
  Page,
  Stat,
  State,
  Table,
  VmLink,
} from "../../components/index.js";
import { count, duration } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { FailedHosts } from "./failover.js";
import { LossPlan } from "./plan.js";
import { AwaitedHosts } from "./waiting.js";

/** @type {Column<Schema<"VmHa">>[]} */
const VM_COLUMNS = [
  { id: "name", label: "VM", sort: (vm) => vm.name, cell: (vm) => html`<${VmLink} name=${vm.name} />` },
  {
    id: "state",
    label: "State",
    sort: (vm) => vm.state,
    cell: (vm) =>
      html`<${State} value=${vm.state} />${vm.message && html`<div class="small muted">${vm.message}</div>`}`,
  },
  { id: "host", label: "Host", sort: (vm) => vm.node, cell: (vm) => html`<${HostLink} name=${vm.node} />` },
  {
    id: "target",
    label: "Fails over to",
    wide: true,
    cell: (vm) => (vm.target ? html`<${HostLink} name=${vm.target} />` : "–"),
  },
  {
    id: "lag",
    label: "Replication lag",
    align: "end",
    wide: true,
    sort: (vm) => vm.loss_seconds,
    cell: (vm) => (vm.target ? duration(vm.loss_seconds) : "–"),
  },
  { id: "limit", label: "Allowed lag", align: "end", wide: true, cell: (vm) => duration(vm.max_loss_seconds) },
];

/** @type {Column<Schema<"NodeHa">>[]} */
const NODE_COLUMNS = [
  { id: "name", label: "Host", cell: (node) => html`<${HostLink} name=${node.name} />` },
  { id: "lease", label: "Lease", cell: (node) => (node.lease ? html`<${State} value=${node.lease} />` : "None") },
  {
    id: "fencing",
    label: "Fencing",
    cell: (node) => {
      if (node.message) return html`<span class="text-warn">${node.message}</span>`;
      return node.watchdog_seconds ? `Watchdog, ${duration(node.watchdog_seconds)}` : "BMC";
    },
  },
  { id: "armed", label: "Armed VMs", align: "end", wide: true, cell: (node) => node.armed_vms },
];

/** @param {{query: Record<string, string>}} props */
export default function HighAvailability({ query }) {
  const status = useCall("ClusterService/GetHaStatus", {}, { every: 10_000, refresh: useChanges("ha") });
  const armed = status.data?.armed;
  const badge = status.data && html`<${Badge} tone=${armed ? "ok" : "warn"}>${armed ? "Armed" : "Disarmed"}<//>`;
  const actions =
    status.data &&
    html`<${Button} icon="shield" kind=${armed ? undefined : "primary"} needs="ClusterService/SetHaArmed"
      onClick=${() => openDialog(armed ? DisarmDialog : ArmDialog, {})}>${armed ? "Disarm" : "Arm"}<//>`;
  /** @param {Schema<"HaStatusReply">} reply */
  const body = (reply) => html`<${Status} status=${reply} without=${query.without ?? ""} />`;
  return html`<${Page} title="High availability" badge=${badge} actions=${actions}
    subtitle="If a host fails, its protected VMs start from their replicas on other hosts.">
    <${Loaded} result=${status}>${body}<//>
  <//>`;
}

/** @param {{status: Schema<"HaStatusReply">, without: string}} props */
function Status({ status, without }) {
  const covered = status.vms.filter((vm) => vm.state === "protected").length;
  const exposed = status.vms.length - covered;
  const empty = html`<${Empty} icon="shield" title="No VM has high availability">
    Edit a VM, give it a replica, and turn on high availability. For a VM on a shared pool,
    run <code>blixard vm update NAME --ha restart</code>.
  <//>`;
  return html`
    ${status.message && html`<${Notice} tone="warn" title="No VM can fail over automatically">${status.message}<//>`}
    <${AwaitedHosts} status=${status} />
    <${FailedHosts} />
    <div class="stats">
      <${Stat} label="Protected VMs" value=${covered} detail="Would fail over now" />
      <${Stat} label="Protection suspended" value=${exposed} tone=${exposed ? "warn" : undefined} detail="Have high availability, but cannot use it now" />
      <${Stat} label="Voters" value=${status.voters} tone=${status.voters < 3 ? "warn" : undefined} detail="Failover needs at least 3" />
    </div>
    <${Card} flush title="VMs with high availability">
      <${Table} label="VMs with high availability" columns=${VM_COLUMNS} rows=${status.vms} empty=${empty} />
    <//>
    <${LossPlan} without=${without} hosts=${status.nodes.map((node) => node.name)} />
    <${Card} flush title="Leases and fencing" subtitle="A host whose lease ends freezes or kills its armed VMs, so that no VM runs twice.">
      <${Table} label="Leases and fencing" columns=${NODE_COLUMNS} rows=${status.nodes} />
    <//>`;
}

/** @param {{onClose: () => void}} props */
export function ArmDialog({ onClose }) {
  /** @param {Schema<"HaStatusReply">} reply */
  const plan = (reply) =>
    reply.changed
      ? html`<p>Automatic failover will be turned on for ${count(reply.vms.length, "VM")}. When a host has no quorum, its replicated guests are frozen, and its guests on shared pools or with host devices are killed.</p>`
      : html`<p>The cluster is already armed.</p>`;
  return html`<${ChangeDialog} kind="ha.arm" title="Arm high availability" confirm="Arm" dryRun plan=${plan}
    method="ClusterService/SetHaArmed" request=${{ disarm: false }} success="Armed high availability" onClose=${onClose} />`;
}

/** @param {{onClose: () => void}} props */
function DisarmDialog({ onClose }) {
  /** @param {Schema<"HaStatusReply">} reply */
  const plan = (reply) =>
    reply.changed
      ? html`<p>${count(reply.vms.length, "VM")} will neither be fenced nor fail over until you arm the cluster again.</p>`
      : html`<p>The cluster is already disarmed.</p>`;
  return html`<${ChangeDialog} kind="ha.disarm" title="Disarm high availability" confirm="Disarm" danger dryRun plan=${plan}
    method="ClusterService/SetHaArmed" request=${{ disarm: true }} success="Disarmed high availability" onClose=${onClose}>
    <p class="muted">
      Disarm the cluster before you work on the network. Begin the work when no host has armed VMs.
    </p>
  <//>`;
}
