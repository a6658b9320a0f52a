import { href, navigate } from "../../app/router.js";
import { Badge, Card, HostLink, Meter, None, State, Table, toneOf } from "../../components/index.js";
import { number } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useCluster } from "../../store/cluster.js";
import { hostState } from "../hosts/status.js";

/** @typedef {Schema<"Node">} Node */

const MAX_TILES = 40;
const TILE_ORDER = ["danger", "warn", "info", "ok", "neutral"];

/**
 * One square per VM, those in trouble first. The squares are a shortcut for the mouse: the link beside them leads
 * keyboards and screen readers to the same VMs.
 * @param {{node: string, vms: Schema<"VmSummary">[]}} props
 */
function VmTiles({ node, vms }) {
  const shown = TILE_ORDER.flatMap((tone) => vms.filter((vm) => toneOf(vm.state) === tone)).slice(0, MAX_TILES);
  const tiles = shown.map(
    ({ name, state }) => html`
      <span key=${name} class="vm-tile tone-${toneOf(state)}" title=${`${name}: ${state}`} onClick=${() => navigate(href("vms", name))} />
    `,
  );
  return html`
    <div class="host-vms">
      <a href=${href("vms", { q: `node:${node}` })} aria-label=${`${vms.length} VMs on ${node}`}>${number(vms.length)}</a>
      <div class="vm-tiles wide-only" aria-hidden="true">${tiles}${vms.length > shown.length && html`<span class="muted small">…</span>`}</div>
    </div>
  `;
}

/** @param {import("./overview.js").Facts} props */
export function Hosts({ vms, nodes, usage }) {
  const leader = useCluster()?.leader;
  const byNode = Map.groupBy(vms, (vm) => vm.node);
  /** @type {(label: string, read: (usage: Schema<"Usage">) => number, wide?: boolean) => Column<Node>} */
  const meterColumn = (label, read, wide) => ({
    ...{ id: label, label, wide, width: "15%" },
    cell: ({ name }) => {
      const sample = usage.get(name);
      return sample ? html`<${Meter} label=${`${label} of ${name}`} value=${read(sample) || 0} />` : html`<${None} />`;
    },
  });
  /** @type {Column<Node>[]} */
  const columns = [
    {
      id: "name",
      label: "Host",
      cell: ({ name }) =>
        html`<div class="vm-name"><${HostLink} name=${name} />${name === leader && html`<span class="wide-only"><${Badge} tone="info">Leader<//></span>`}</div>`,
    },
    {
      id: "state",
      label: "State",
      cell: (node) => html`<${State} value=${hostState(node)} />`,
    },
    meterColumn("CPU", (sample) => sample.cpu_percent / 100, true),
    meterColumn("Memory", (sample) => sample.memory_used_bytes / sample.memory_total_bytes),
    meterColumn("Storage", (sample) => sample.storage_used_bytes / sample.storage_total_bytes, true),
    {
      id: "vms",
      label: "VMs",
      width: "30%",
      cell: ({ name }) => html`<${VmTiles} node=${name} vms=${byNode.get(name) ?? []} />`,
    },
  ];
  return html`<${Card} title="Hosts" flush><${Table} label="Hosts" columns=${columns} rows=${nodes} rowKey=${(/** @type {Node} */ node) => node.name} /><//>`;
}
