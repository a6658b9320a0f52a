// The progress of the image that a VM is streaming.

import { useCall } from "../../api/hooks.js";
import { Card, Progress } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { ImageLink, splitReference } from "../images/reference.js";
import { ACTIVE_POLL_MS, describeProgress } from "../images/transfers.js";

/** @param {{vm: Schema<"Vm">}} props */
export function StreamingProgress({ vm: { image, node } }) {
  const request = { ...splitReference(image), node };
  const [transfer] =
    useCall("VmImageService/ListImageTransfers", request, { every: ACTIVE_POLL_MS }).data?.transfers ?? [];
  if (!transfer) return null;
  return html`
    <${Card} title="Image streaming" subtitle=${html`The root disk switches to the local file when <${ImageLink} reference=${image} /> is complete.`}>
      <${Progress} label=${`${image} to ${node}`} value=${transfer.done_bytes} max=${transfer.total_bytes} text=${describeProgress(transfer)} />
    <//>
  `;
}
