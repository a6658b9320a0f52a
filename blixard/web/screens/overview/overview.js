import { useMemo } from "preact/hooks";
import { href } from "../../app/router.js";
import { Button, Card, Empty, Loading, Meter, Page, Stat } from "../../components/index.js";
import { bytes, compareNames, count, mib, number, percent } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useImages, useNodes, useSynced, useVms } from "../../store/cluster.js";
import { can, useIdentity } from "../../store/session.js";
import { useUsage } from "../../store/usage.js";
import { ImageAdvice } from "../images/no-images.js";
import { BusiestVms, RecentChanges } from "./activity.js";
import { Attention } from "./attention.js";
import { Hosts } from "./hosts.js";
import { PoolStorage } from "./pools.js";

/** @typedef {{vms: Schema<"VmSummary">[], nodes: Schema<"Node">[], usage: Map<string, Schema<"Usage">>}} Facts */

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => number} read
 */
function sum(items, read) {
  return items.reduce((total, item) => total + read(item), 0);
}

/** @param {{label: string, used: number, total: number, detail: string}} props */
function UsageStat({ label, used, total, detail }) {
  const meter = html`<${Meter} label=${label} value=${used} max=${total} text="" />${detail}`;
  return html`<${Stat} label=${label} value=${percent(total ? used / total : 0)} detail=${meter} />`;
}

/** @param {Facts} props */
function Figures({ vms, nodes, usage }) {
  const otherStates = [...Map.groupBy(vms, (vm) => vm.state)].filter(([state]) => state !== "running");
  const running = vms.length - sum(otherStates, ([, group]) => group.length);
  const unreachable = nodes.filter((node) => node.silent_since_ms > 0).length;
  const accepting = nodes.filter((node) => node.state === "active" && !node.silent_since_ms).length;
  /** @type {(label: string, value: number, max: number) => Children} */
  const share = (label, value, max) => html`<${Meter} label=${label} value=${value} max=${max} tone="ok" text="" />`;
  const samples = [...usage.values()];
  const cpus = sum(samples, (host) => host.cpus);
  /** @type {(label: string, kind: "memory" | "storage") => Children} */
  const capacity = (label, kind) => {
    const used = sum(samples, (host) => host[`${kind}_used_bytes`]);
    const total = sum(samples, (host) => host[`${kind}_total_bytes`]);
    return html`<${UsageStat} label=${label} used=${used} total=${total} detail=${`${bytes(used)} of ${bytes(total)}`} />`;
  };
  const hostUsage = html`
    <${UsageStat} label="CPU" used=${sum(samples, (host) => (host.cpus * host.cpu_percent) / 100)} total=${cpus} detail=${`of ${count(cpus, "CPU")}`} />
    ${capacity("Memory", "memory")}${capacity("Host storage", "storage")}<${PoolStorage} />
  `;
  // A tenant may not see the usage of hosts.
  const allocation = html`
    <${Stat} label="vCPUs" value=${number(sum(vms, (vm) => vm.vcpus))} detail="allocated to VMs" />
    <${Stat} label="Memory" value=${mib(sum(vms, (vm) => vm.memory_mib))} detail="allocated to VMs" />
    <${Stat} label="Root disks" value=${mib(sum(vms, (vm) => vm.disk_mib))} detail="allocated to VMs" />
  `;
  return html`
    <div class="stats">
      <${Stat}
        label="Running VMs"
        href=${href("vms")}
        value=${html`${number(running)} <small>of ${number(vms.length)}</small>`}
        detail=${html`${share("Running VMs", running, vms.length)}${otherStates.map(([state, group]) => `${number(group.length)} ${state}`).join(", ")}`}
      />
      ${
        nodes.length > 0 &&
        html`
          <${Stat}
            label="Reachable hosts"
            href=${href("hosts")}
            tone=${unreachable ? "danger" : undefined}
            value=${html`${nodes.length - unreachable} <small>of ${nodes.length}</small>`}
            detail=${html`${share("Reachable hosts", nodes.length - unreachable, nodes.length)}${accepting} accepting VMs`}
          />
        `
      }
      ${samples.length ? hostUsage : allocation}
    </div>
  `;
}

function FirstSteps() {
  const hasImage = useImages().size > 0;
  const action = hasImage
    ? html`<${Button} kind="primary" icon="plus" href=${href("create-vm")} needs="VmService/CreateVm">Create the first VM<//>`
    : html`<${Button} kind="primary" icon="image" href=${href("images")} needs="VmImageService/FetchVmImage">Add an image<//>`;
  const text = hasImage
    ? "Each dialog also shows the Ansible task for its change."
    : html`A VM needs an image. <${ImageAdvice} />`;
  return html`<${Card}><${Empty} icon="vm" title="No VMs yet" action=${action}>${text}<//><//>`;
}

export default function Overview() {
  const { tenants, role } = useIdentity();
  const synced = useSynced();
  const vmsByName = useVms();
  const vms = useMemo(() => [...vmsByName.values()], [vmsByName]);
  const nodes = [...useNodes().values()].sort((a, b) => compareNames(a.name, b.name));
  const { nodes: usage, loading } = useUsage();
  const facts = { vms, nodes, usage };

  if (!can("VmService/ListVms")) {
    const empty = html`<${Empty} icon="lock" title="You do not have access to VMs">The role ${role} may not list them.<//>`;
    return html`<${Page} title="Overview"><${Card}>${empty}<//><//>`;
  }
  // The problems do not wait for the other data, which needs a quorum.
  const isLoaded = synced && !loading;
  const figures = () => html`<${Figures} ...${facts} />${!vms.length && html`<${FirstSteps} />`}`;
  const details = () => html`
    ${nodes.length > 0 && html`<${Hosts} ...${facts} />`}
    <div class="overview-columns"><${RecentChanges} /><${BusiestVms} /></div>
  `;
  const create = html`<${Button} kind="primary" icon="plus" href=${href("create-vm")} needs="VmService/CreateVm">Create VM<//>`;
  return html`
    <${Page} title="Overview" subtitle=${tenants.length > 0 && `Tenant ${tenants.join(", ")}`} actions=${vms.length > 0 && create}>
      ${isLoaded && figures()}
      <${Attention} />
      ${isLoaded ? details() : html`<${Loading} />`}
    <//>
  `;
}
