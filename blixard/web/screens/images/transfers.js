// Running image transfers: which host sends which image to which other host.
import { useEffect, useState } from "preact/hooks";
import { useCall } from "../../api/hooks.js";
import {
  Card,
  ChangeDialog,
  HostLink,
  IconButton,
  Notice,
  openDialog,
  Progress,
  State,
} from "../../components/index.js";
import { bytes, count, duration, rate } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { loadStyles } from "../../lib/styles.js";
import { FlowDiagram } from "./flow-diagram.js";
import { ImageLink, splitReference } from "./reference.js";

await loadStyles(new URL("./images.css", import.meta.url));

export const ACTIVE_POLL_MS = 1000;
const IDLE_POLL_MS = 5000;

/**
 * A card that appears only while images are in transit.
 *
 * It polls, because a WatchImageTransfers stream in each tab would use up the six connections that a browser opens to
 * one server.
 * @param {{name?: string, version?: string, refresh?: unknown}} props
 */
export function Transfers({ name = "", version = "", refresh }) {
  const [every, setEvery] = useState(IDLE_POLL_MS);
  const reply = useCall("VmImageService/ListImageTransfers", { name, version }, { every, refresh }).data;
  const transfers = reply?.transfers.filter((transfer) => transfer.phase !== "done") ?? [];
  const isActive = transfers.some((transfer) => !hasEnded(transfer));
  useEffect(() => setEvery(isActive ? ACTIVE_POLL_MS : IDLE_POLL_MS), [isActive]);
  if (!reply || !transfers.length) return null;

  const total = transfers.reduce((sum, transfer) => sum + transfer.bytes_per_second, 0);
  return html`<${Card} title="Transfers" subtitle=${`${count(transfers.length, "transfer")}, ${rate(total)} in total`}>
    <div class="stack">
      ${
        reply.silent.length > 0 &&
        html`<${Notice} tone="warn">Transfers to ${reply.silent.join(", ")} are missing, because the host does not respond.<//>`
      }
      <div class="transfers">
        <${FlowDiagram} transfers=${transfers} />
        <ul class="transfer-list">
          ${transfers.map((transfer) => html`<${Transfer} key=${transfer.image + transfer.node} transfer=${transfer} />`)}
        </ul>
      </div>
    </div>
  <//>`;
}

/** @param {Schema<"ImageTransfer">} transfer */
function hasEnded(transfer) {
  return transfer.phase === "failed" || transfer.phase === "cancelled";
}

/** @param {Schema<"ImageTransfer">} transfer */
export function describeProgress(transfer) {
  return [
    `${bytes(transfer.done_bytes)} of ${bytes(transfer.total_bytes)}`,
    transfer.bytes_per_second > 0 && rate(transfer.bytes_per_second),
    transfer.eta_seconds > 0 && `${duration(transfer.eta_seconds)} left`,
    transfer.reused_bytes > 0 && `${bytes(transfer.reused_bytes)} reused from other images`,
  ]
    .filter(Boolean)
    .join(" · ");
}

/** @param {{transfer: Schema<"ImageTransfer">}} props */
function Transfer({ transfer }) {
  const label = `${transfer.image} to ${transfer.node}`;
  return html`<li>
    <div class="row spread">
      <span class="row">
        <span><${ImageLink} reference=${transfer.image} /> to <${HostLink} name=${transfer.node} /></span>
        <${State} value=${transfer.phase} />
      </span>
      ${
        !hasEnded(transfer) &&
        html`<${IconButton} icon="close" label=${`Cancel the transfer of ${label}`}
          needs="VmImageService/CancelImageTransfer" onClick=${() => openDialog(CancelDialog, { transfer })} />`
      }
    </div>
    <${Progress} label=${label} value=${transfer.done_bytes} max=${transfer.total_bytes} text=${describeProgress(transfer)} />
    ${transfer.sources.map(
      (source) => html`<div class="small muted">
        From ${source.node}: ${bytes(source.bytes)}${source.problem ? `; ${source.problem}` : ` at ${rate(source.bytes_per_second)}`}
      </div>`,
    )}
    ${transfer.reason && html`<div class="small muted">Reason: ${transfer.reason}</div>`}
    ${transfer.problem && html`<div class="small text-danger">${transfer.problem}</div>`}
    ${
      transfer.lacking_bytes > 0 &&
      html`<div class="small text-warn">Waiting until ${bytes(transfer.lacking_bytes)} more are free on ${transfer.node}</div>`
    }
  </li>`;
}

/** @param {{transfer: Schema<"ImageTransfer">, onClose: () => void}} props */
function CancelDialog({ transfer, onClose }) {
  return html`<${ChangeDialog} kind="image.cancel-transfer" title=${`Cancel the transfer of ${transfer.image}`}
    confirm="Cancel transfer" danger method="VmImageService/CancelImageTransfer"
    request=${{ ...splitReference(transfer.image), node: transfer.node }}
    summary=${`${transfer.node} will stop fetching the image, and will not try again automatically.`}
    success="Cancelled the transfer" onClose=${onClose} />`;
}
