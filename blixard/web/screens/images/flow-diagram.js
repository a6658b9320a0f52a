// Draws senders on the left, receivers on the right, and a line whose width shows the rate between each pair.
import { rate } from "../../lib/format.js";
import { html } from "../../lib/html.js";

const WIDTH = 360;
const BOX_WIDTH = 104;
const BOX_HEIGHT = 28;
const ROW_HEIGHT = 44;
const HEADER_HEIGHT = 20;
const MAX_NAME_LENGTH = 13;

/** @typedef {{from: string, to: string, bytesPerSecond: number}} Flow */

/**
 * Adds up the transfers of all images between each pair of hosts.
 * @param {Schema<"ImageTransfer">[]} transfers
 */
function flowsOf(transfers) {
  /** @type {Map<string, Flow>} */
  const flows = new Map();
  for (const transfer of transfers) {
    for (const source of transfer.sources.filter((candidate) => !candidate.problem)) {
      const key = `${source.node} ${transfer.node}`;
      const flow = flows.get(key) ?? { from: source.node, to: transfer.node, bytesPerSecond: 0 };
      flow.bytesPerSecond += source.bytes_per_second;
      flows.set(key, flow);
    }
  }
  return [...flows.values()];
}

/** @param {{transfers: Schema<"ImageTransfer">[]}} props */
export function FlowDiagram({ transfers }) {
  const flows = flowsOf(transfers);
  if (!flows.length) return null;
  const senders = [...new Set(flows.map((flow) => flow.from))].sort();
  const receivers = [...new Set(flows.map((flow) => flow.to))].sort();
  const height = ROW_HEIGHT * Math.max(senders.length, receivers.length);
  const fastest = Math.max(1, ...flows.map((flow) => flow.bytesPerSecond));
  /** @type {(names: string[], name: string) => number} */
  const middleOf = (names, name) => HEADER_HEIGHT + (height * (names.indexOf(name) + 0.5)) / names.length;
  /** @param {Flow} flow */
  const describe = (flow) => `${flow.from} sends ${rate(flow.bytesPerSecond)} to ${flow.to}`;

  /** @param {Flow} flow */
  const line = (flow) => {
    const [start, end] = [middleOf(senders, flow.from), middleOf(receivers, flow.to)];
    const path = `M${BOX_WIDTH} ${start} C${WIDTH / 2} ${start} ${WIDTH / 2} ${end} ${WIDTH - BOX_WIDTH} ${end}`;
    return html`<path key=${`${flow.from} ${flow.to}`} d=${path} class=${flow.bytesPerSecond ? "flow active" : "flow"}
      stroke-width=${1.5 + (5 * flow.bytesPerSecond) / fastest}><title>${describe(flow)}</title></path>`;
  };
  /** @type {(names: string[], x: number, heading: string) => Children} */
  const column = (names, x, heading) => html`
    <text class="heading" x=${x + BOX_WIDTH / 2} y=${HEADER_HEIGHT / 2}>${heading}</text>
    ${names.map(
      (name) => html`<g key=${name}>
        <rect x=${x + 0.5} y=${middleOf(names, name) - BOX_HEIGHT / 2} width=${BOX_WIDTH - 1} height=${BOX_HEIGHT} rx="6" />
        <text x=${x + BOX_WIDTH / 2} y=${middleOf(names, name)}>
          ${name.length > MAX_NAME_LENGTH ? `…${name.slice(1 - MAX_NAME_LENGTH)}` : name}
        </text>
      </g>`,
    )}`;
  return html`<svg class="flow-diagram" viewBox=${`0 0 ${WIDTH} ${HEADER_HEIGHT + height}`} role="img"
    aria-label=${flows.map(describe).join(". ")}>
    ${flows.map(line)}${column(senders, 0, "Sending")}${column(receivers, WIDTH - BOX_WIDTH, "Receiving")}
  </svg>`;
}
