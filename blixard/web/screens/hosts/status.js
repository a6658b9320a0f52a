// The state and the load of a host, as the list and the host's page show them.

import { useCall } from "../../api/hooks.js";
import { Badge, Meter, None, State } from "../../components/index.js";
import { bytes, mib, percent } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges, useCluster, useNodes } from "../../store/cluster.js";
import { useIdentity } from "../../store/session.js";

/** Returns the cluster's members, which have what a node's record lacks: the role, the clock and the paths. */
export function useMembers() {
  const outages = [...useNodes().values()].map((node) => node.silent_since_ms);
  const refresh = `${useChanges("members")} ${useCluster()?.leader} ${outages}`;
  return useCall("MemberService/ListMembers", {}, { every: 30_000, refresh }).data?.members ?? [];
}

/** @param {Schema<"Node">} node */
export function hostState(node) {
  if (node.silent_since_ms) return "unreachable";
  if (node.faults.length > 0) return "unhealthy";
  return node.unstable && node.state === "active" ? "unstable" : node.state;
}

/** @param {{node: Schema<"Node">, member?: Schema<"Member">}} props */
export function HostState({ node, member }) {
  return html`
    <${State} value=${hostState(node)} />
    ${member?.leads && html`<${Badge} tone="info">Leader<//>`}
    ${member?.clock?.wrong && html`<${Badge} tone="warn">Wrong clock<//>`}
  `;
}

/** @param {{usage?: Schema<"Usage">}} props */
export function CpuMeter({ usage }) {
  if (!usage) return html`<${None} />`;
  return html`<${Meter} label="CPU" value=${usage.cpu_percent} max=${100} text=${percent(usage.cpu_percent / 100)} stacked />`;
}

/** @param {{usage?: Schema<"Usage">}} props */
export function MemoryMeter({ usage }) {
  if (!usage) return html`<${None} />`;
  const { memory_used_bytes: used, memory_total_bytes: total } = usage;
  return html`<${Meter} label="Memory in use" value=${used} max=${total} text=${`${bytes(used)} of ${bytes(total)}`} />`;
}

/** The API reports no allocation to a tenant, because it would reveal the load of other tenants. */
function HiddenFromTenants() {
  return html`<${None} /> <span class="muted small">Not shown to tenants</span>`;
}

/**
 * The memory that the scheduler has promised to guests, whether or not they use it.
 * @param {{node: Schema<"Node">}} props
 */
export function AllocationMeter({ node }) {
  if (useIdentity().tenants.length > 0) return html`<${HiddenFromTenants} />`;
  const reserved = node.load.reserved_memory_mib;
  const limit = node.load.most_memory_mib || node.memory_mib;
  const text = `${mib(node.load.memory_mib)} of ${mib(limit)}`;
  return html`
    <${Meter} label="Memory allocated to VMs" value=${node.load.memory_mib} max=${limit} text=${text} />
    ${reserved > 0 && html`<div class="muted small">${mib(reserved)} reserved for VMs that will return</div>`}
  `;
}

/** @param {{node: Schema<"Node">}} props */
export function VcpuMeter({ node }) {
  if (useIdentity().tenants.length > 0) return html`<${HiddenFromTenants} />`;
  const limit = node.load.most_vcpus || node.cpus;
  const text = `${node.load.vcpus} of ${limit}`;
  return html`<${Meter} label="vCPUs allocated to VMs" value=${node.load.vcpus} max=${limit} text=${text} />`;
}

/** @param {{usage?: Schema<"Usage">}} props */
export function StorageMeter({ usage }) {
  if (!usage?.storage_total_bytes) return html`<${None} />`;
  const { storage_used_bytes: used, storage_total_bytes: total } = usage;
  return html`<${Meter} label="Storage" value=${used} max=${total} text=${`${bytes(total - used)} free`} />`;
}
