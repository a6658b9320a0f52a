import { useMemo, useState } from "preact/hooks";
import { useCall } from "../api/hooks.js";
import { Card, Empty, Loaded, Notice, Segmented } from "../components/index.js";
import { dateTime } from "../lib/format.js";
import { html } from "../lib/html.js";
import { Chart } from "./chart.js";
import { withGaps } from "./series.js";

/** @typedef {ReplyOf<"UsageService/GetUsage">} History */
/** @typedef {Schema<"Usage">} Usage */

const RANGES = [
  { value: "hour", label: "Hour" },
  { value: "day", label: "Day" },
  { value: "week", label: "Week" },
  { value: "month", label: "Month" },
  { value: "year", label: "Year" },
];

/**
 * Returns the properties of each chart, and the times at which a VM was first sampled on another host.
 * @param {History} history
 * @param {boolean} isVm
 */
function chartsOf(history, isVm) {
  const { times, points } = withGaps(history);
  const marks = history.points
    .filter(({ node }, index) => index > 0 && node !== history.points[index - 1].node)
    .map(({ at_ms, node }) => ({ time: at_ms / 1000, node }));
  /** @type {(title: string, unit: string, fields: Record<string, keyof Usage>, max?: number) => object} */
  const chart = (title, unit, fields, max) => {
    const series = Object.entries(fields).map(([label, field]) => ({
      label,
      values: points.map((point) => point?.[field] ?? null),
    }));
    return { title, unit, times, series, max, marks };
  };
  const charts = [
    chart("CPU", "percent", { Used: "cpu_percent", ...(isVm && { Waiting: "cpu_wait_percent" }) }),
    chart("Memory", "bytes", { Used: "memory_used_bytes" }, history.points.at(-1)?.memory_total_bytes),
    chart("Disk", "bytes_per_second", { Read: "disk_read_bytes_per_second", Written: "disk_write_bytes_per_second" }),
    chart("Network", "bytes_per_second", {
      In: "network_receive_bytes_per_second",
      Out: "network_transmit_bytes_per_second",
    }),
  ];
  return { charts, marks };
}

/** @param {{ history: History, isVm: boolean }} props */
function UsageHistory({ history, isVm }) {
  const { charts, marks } = useMemo(() => chartsOf(history, isVm), [history, isVm]);
  const missing = history.missing_nodes.join(", ");
  const lastMark = marks.at(-1);
  return html`
    <div class="stack">
      ${missing && html`<${Notice} tone="warn">The history may be incomplete, because ${missing} did not answer.<//>`}
      ${
        history.points.length === 0
          ? html`
              <${Empty} icon="chart" title="No usage in this period">
                ${isVm ? "A VM is sampled every 10 seconds while it runs." : "A host is sampled every 10 seconds."}
              <//>
            `
          : html`<div class="chart-grid">${charts.map((chart) => html`<${Chart} ...${chart} />`)}</div>`
      }
      ${
        lastMark &&
        html`
          <p class="muted small">
            A dashed line marks a change of host. The VM has been on ${lastMark.node} since
            ${" "}${dateTime(lastMark.time * 1000).slice(0, 16)}.
          </p>
        `
      }
    </div>
  `;
}

/**
 * A card with the CPU, memory, disk and network charts of one VM or one host.
 * @param {{ vm?: string, node?: string }} props
 */
export function UsageCharts({ vm, node }) {
  const [range, setRange] = useState(/** @type {RequestOf<"UsageService/GetUsage">["range"]} */ ("hour"));
  const request = vm ? { vm_name: vm, range } : { node, range };
  const result = useCall("UsageService/GetUsage", request, { every: range === "hour" ? 10_000 : 120_000 });
  const selector = html`<${Segmented} label="Period" hideLabel options=${RANGES} value=${range} onChange=${setRange} />`;
  return html`
    <${Card} title="Usage" actions=${selector}>
      <${Loaded} result=${result}>
        ${(/** @type {History} */ history) => html`<${UsageHistory} history=${history} isVm=${Boolean(vm)} />`}
      <//>
    <//>
  `;
}
