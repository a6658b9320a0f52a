// One host: its load, VMs, disks, network paths and images.
import { href } from "../../app/router.js";
import { UsageCharts } from "../../charts/usage.js";
import {
  Button,
  Card,
  Empty,
  Facts,
  Labels,
  Loading,
  Menu,
  Notice,
  openDialog,
  Page,
  Progress,
  Tabs,
  Time,
} from "../../components/index.js";
import { count, mib, words } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useNodes, useOperations, useSynced, useVms } from "../../store/cluster.js";
import { useProblems } from "../../store/problems.js";
import { useIdentity } from "../../store/session.js";
import { useUsage } from "../../store/usage.js";
import { FailedHostNotice } from "../ha/failover.js";
import { LossPlan } from "../ha/plan.js";
import { DrainDialog, hostActions, ReturnDialog, UncordonDialog } from "./dialogs.js";
import { HostImages } from "./images.js";
import { ACQUIRE, AcquireLockDialog, LockNotice, useLock } from "./lock.js";
import { Network } from "./network.js";
import { OldDisks } from "./old-disks.js";
import { HostSpace } from "./space.js";
import { AllocationMeter, HostState, StorageMeter, useMembers, VcpuMeter } from "./status.js";
import { HostVms } from "./vms.js";

const CRUMBS = [{ label: "Hosts", href: href("hosts") }];

/** @param {{params: {name: string, tab?: string}}} props */
export default function Host({ params }) {
  const { name } = params;
  const node = useNodes().get(name);
  const isSynced = useSynced();
  const vms = [...useVms().values()].filter((vm) => vm.node === name);
  const members = useMembers();
  if (!node) {
    const missing = html`<${Empty} icon="host" title=${`There is no host ${name}`}>
      The host may have been removed from the cluster.
    <//>`;
    return html`<${Page} title=${name} crumbs=${CRUMBS}>${isSynced ? missing : html`<${Loading} />`}<//>`;
  }

  const member = members.find((candidate) => candidate.name === name);
  const tabs = [
    { id: "overview", label: "Overview", view: html`<${Overview} node=${node} member=${member} vms=${vms} />` },
    { id: "vms", label: "VMs", count: vms.length, view: html`<${HostVms} name=${name} vms=${vms} />` },
    { id: "disks", label: "Disks", view: html`<${HostSpace} name=${name} />` },
    { id: "network", label: "Network", view: html`<${Network} name=${name} members=${members} />` },
    { id: "images", label: "Images", view: html`<${HostImages} name=${name} />` },
  ].map((tab) => ({ ...tab, href: href("hosts", name, tab.id) }));
  const current = tabs.find((tab) => tab.id === params.tab) ?? tabs[0];
  const actions = html`${
    node.state === "active" &&
    html`<${Button} icon="drain" needs="NodeService/DrainNode" onClick=${() => openDialog(DrainDialog, { node })}>Drain<//>`
  }<${Menu} iconOnly label="Actions" items=${hostActions(node)} />`;
  return html`<${Page} title=${name} crumbs=${CRUMBS} actions=${actions}
    badge=${html`<${HostState} node=${node} member=${member} />`}
    subtitle=${`${count(node.cpus, "CPU")}, ${mib(node.memory_mib)} of memory`}
    tabs=${html`<${Tabs} label="Host" current=${current?.id} tabs=${tabs} />`}>
    ${node.silent_since_ms > 0 && html`<${FailedHostNotice} node=${node} />`}
    <${Faults} node=${node} />
    <${LockNotice} />
    <${Maintenance} node=${node} />
    ${current?.view}
  <//>`;
}

/** @param {{node: Schema<"Node">}} props */
function Faults({ node }) {
  if (node.silent_since_ms > 0 || node.faults.length === 0) return null;
  return html`<${Notice} tone="warn" title=${`${node.name} is unhealthy`}>
    The host gets no VMs, because ${node.faults.join(", and ")}.
  <//>`;
}

/**
 * Shows the daemon's verdict on the shutdown of a drained host.
 * @param {{name: string, isOff: boolean, lock?: Schema<"MaintenanceLock"> | null}} props
 */
function ShutdownAdvice({ name, isOff, lock }) {
  const { data, error } = useProblems();
  const blocker = error ? undefined : data?.shutdown_blockers[name];
  if (isOff || blocker === undefined) return "No VM runs here.";
  if (blocker) return html`No VM runs here, but <strong>${blocker}.</strong>`;
  const reminder = lock ? "" : " Acquire the maintenance lock first, so that no other host goes down meanwhile.";
  return `No VM runs here, so you can shut the host down.${reminder}`;
}

/**
 * Says why the host accepts no VMs, and offers the next step.
 * @param {{node: Schema<"Node">}} props
 */
function Maintenance({ node }) {
  const drain = [...useOperations().values()].findLast(
    (operation) => operation.kind === "drain_node" && operation.source === node.name,
  );
  const lock = useLock()?.lock;
  if (node.state === "active") return null;
  const reason = node.reason && html`<p>Reason: <bdi>${node.reason}</bdi></p>`;
  const admitted = node.admitted_vms?.join(", ");
  const exemptions = admitted && html`<p>VMs that the cordon admits: ${admitted}</p>`;
  if (node.state === "draining") {
    const steps = drain?.steps ?? [];
    const done = steps.filter((step) => step.state === "done").length;
    const details = drain && html`<${Button} small href=${href("operations", drain.id)}>Show the drain<//>`;
    return html`<${Notice} tone="info" title=${`${node.name} is being drained`} actions=${details}>
      ${reason}${exemptions}
      <${Progress} label="Drain" value=${done} max=${steps.length} text=${`${done} of ${count(steps.length, "VM")} migrated`} />
    <//>`;
  }
  const acquire = () => openDialog(AcquireLockDialog, { node });
  const actions = html`
    ${!lock && html`<${Button} small needs=${ACQUIRE} onClick=${acquire}>Acquire lock<//>`}
    <${Button} small needs="NodeService/ReturnVms" onClick=${() => openDialog(ReturnDialog, { node })}>Return VMs<//>
    <${Button} small needs="NodeService/UncordonNode" onClick=${() => openDialog(UncordonDialog, { node })}>Uncordon<//>`;
  const meaning =
    node.state === "drained"
      ? html`<${ShutdownAdvice} name=${node.name} isOff=${node.silent_since_ms > 0} lock=${lock} />`
      : "The host accepts no new VMs and starts none. Running VMs keep running.";
  return html`<${Notice} tone="warn" title=${`${node.name} is ${node.state}`} actions=${actions}>
    <p>${meaning}</p>${reason}${exemptions}
  <//>`;
}

/** @param {{node: Schema<"Node">, member?: Schema<"Member">, vms: Schema<"VmSummary">[]}} props */
function Overview({ node, member, vms }) {
  const usage = useUsage().nodes.get(node.name);
  // The API refuses a host's usage to a tenant, because it reveals the load of other tenants.
  const seesUsage = useIdentity().tenants.length === 0;
  const running = vms.filter((vm) => vm.state === "running").length;
  const capacity = [
    ["VMs", html`<a href=${href("hosts", node.name, "vms")}>${running} running of ${vms.length}</a>`],
    ["Memory allocated", html`<${AllocationMeter} node=${node} />`],
    ["vCPUs allocated", html`<${VcpuMeter} node=${node} />`],
    usage && ["Storage", html`<${StorageMeter} usage=${usage} />`],
    node.networks.length > 0 && ["Networks", node.networks.join(", ")],
    Object.keys(node.labels).length > 0 && ["Labels", html`<${Labels} labels=${node.labels} />`],
  ];
  const details = [
    ["Address", html`<span class="mono">${node.address}</span>`],
    member && ["Role", `${words(member.role)}${member.leads ? ", leader" : ""}`],
    ["Blixard", node.version],
    ["Hypervisor", node.hypervisor],
    ["Accelerator", node.accelerator === "kvm" ? "KVM" : "TCG (emulation, slow)"],
    member && member.joined_at_ms > 0 && ["Joined", html`<${Time} ms=${member.joined_at_ms} />`],
  ];
  return html`<div class="grid two">
      <${Card} title="Capacity"><${Facts} items=${capacity} /><//>
      <${Card} title="Details"><${Facts} items=${details} /><//>
    </div>
    ${seesUsage && html`<${UsageCharts} node=${node.name} />`}
    ${vms.some((vm) => vm.ha) && html`<${LossPlan} without=${node.name} />`}
    <${OldDisks} node=${node.name} />`;
}
