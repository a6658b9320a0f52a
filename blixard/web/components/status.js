// Small components that show one value.
import { serverNow } from "../api/request-id.js";
import { href } from "../app/router.js";
import { ago, count, dateTime, percent, words } from "../lib/format.js";
import { classes, html } from "../lib/html.js";
import { Observable, useSelected } from "../lib/observable.js";
import { repeatWhileVisible } from "../lib/timing.js";
import { can } from "../store/session.js";
import { Icon } from "./icons.js";
import { None } from "./layout.js";

/** The colours of all states of the API. Other states, such as "stopped", are neutral. */
const STATES_BY_TONE = {
  ok: "running active ready completed done protected verified chosen healthy valid ok",
  info:
    "creating starting stopping migrating deleting draining joining catching_up preparing transferring switching " +
    "completing copying fetching verifying cancelling in_progress due purging",
  warn: "paused unknown cordoned drained unprotected failing_over unverified late overdue missing unstable",
  danger: "failed unreachable unhealthy mismatch expired banned damaged refused",
};
const TONES = new Map(
  Object.entries(STATES_BY_TONE).flatMap(([tone, states]) => states.split(" ").map((state) => [state, tone])),
);

/** @param {string} state */
export function toneOf(state) {
  return /** @type {Tone} */ (TONES.get(state) ?? "neutral");
}

/** @param {{value: string, tone?: Tone, label?: string}} props `tone` and `label` override the defaults of the state */
export function State({ value, tone = toneOf(value), label = words(value) }) {
  return html`<span class="state tone-${tone}">${label}</span>`;
}

/** @param {{tone?: Tone, icon?: string, title?: string, children?: Children}} props */
export function Badge({ tone = "neutral", icon, title, children }) {
  return html`<span class="badge tone-${tone}" title=${title}>${icon && html`<${Icon} name=${icon} />`}${children}</span>`;
}

/** @param {{labels: Record<string, string>}} props */
export function Labels({ labels }) {
  const texts = Object.entries(labels).map(([key, value]) => (value ? `${key}=${value}` : key));
  if (!texts.length) return html`<${None} />`;
  return html`<span class="labels">${texts.map((text) => html`<span class="label" title=${text}>${text}</span>`)}</span>`;
}

/** @typedef {{value: number, max?: number, label: string, text?: string, tone?: Tone, stacked?: boolean}} BarProps */

/** @param {{role: string, fraction: number | undefined} & Omit<BarProps, "value">} props */
function Bar({ role, fraction, label, text, tone, stacked }) {
  const known = fraction !== undefined;
  const filled = Math.min(1, Math.max(0, fraction ?? 0));
  return html`
    <span class=${classes("meter", `tone-${tone}`, stacked && "stacked")}>
      <span
        class="meter-track"
        role=${role}
        aria-label=${label}
        aria-valuenow=${known ? Math.round(filled * 100) : undefined}
        aria-valuetext=${text || undefined}
      >
        <span class=${classes("meter-fill", !known && "indeterminate")} style=${{ width: known ? percent(filled) : "" }} />
      </span>
      ${text && html`<span class="meter-text">${text}</span>`}
    </span>
  `;
}

/**
 * Shows how much of a capacity is used. A long text is placed above the bar, so that the bars of a column align.
 * @param {BarProps} props
 */
export function Meter({ value, max = 1, label, text, tone, stacked }) {
  const fraction = max > 0 ? value / max : 0;
  const caption = text ?? percent(fraction);
  return html`
    <${Bar}
      role="meter"
      fraction=${fraction}
      label=${label}
      text=${caption}
      tone=${tone ?? (fraction >= 0.95 ? "danger" : fraction >= 0.85 ? "warn" : "info")}
      stacked=${stacked ?? caption.length > 5}
    />
  `;
}

/**
 * Shows the progress of a task. Without `max`, the bar shows only that the task is running.
 * @param {BarProps} props
 */
export function Progress({ value, max, label, text, tone = "info", stacked }) {
  const fraction = max ? value / max : undefined;
  const caption = text ?? (fraction === undefined ? "" : percent(Math.min(1, fraction)));
  return html`
    <${Bar} role="progressbar" fraction=${fraction} label=${label} text=${caption} tone=${tone} stacked=${stacked} />
  `;
}

const ticks = new Observable(0);
repeatWhileVisible(5000, () => ticks.set(ticks.value + 1));

/**
 * A time relative to now. The exact time is in the tooltip.
 * @param {{ms: number}} props
 */
export function Time({ ms }) {
  const text = useSelected(ticks, () => ago(ms, serverNow()));
  if (!ms) return html`<${None} />`;
  return html`<time class="nowrap" datetime=${new Date(ms).toISOString()} title=${dateTime(ms)}>${text}</time>`;
}

/** @param {{name: string}} props */
export function VmLink({ name }) {
  return name ? html`<a class="name-link" href=${href("vms", name)}>${name}</a>` : html`<${None} />`;
}

/**
 * A number of VMs that links to their list.
 * @param {{value: number, filter: string}} props `filter` is a search of the VM list, such as "network:lan"
 */
export function VmCount({ value, filter }) {
  if (!value) return html`<span class="muted">No VM</span>`;
  return html`<a class="nowrap" href=${href("vms", { q: filter })}>${count(value, "VM")}</a>`;
}

/** @param {{name: string}} props */
export function HostLink({ name }) {
  if (!name) return html`<${None} />`;
  return can("NodeService/ListNodes") ? html`<a class="name-link" href=${href("hosts", name)}>${name}</a>` : name;
}
