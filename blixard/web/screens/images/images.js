// The list of images, with the transfers that are running.

import { useCall } from "../../api/hooks.js";
import { href, setQuery } from "../../app/router.js";
import {
  Badge,
  Button,
  Card,
  Empty,
  Loading,
  Menu,
  openDialog,
  Page,
  SearchInput,
  Table,
  Time,
  VmCount,
} from "../../components/index.js";
import { bytes, count } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useImages, useSynced } from "../../store/cluster.js";
import { FetchDialog, imageActions, UploadDialog } from "./dialogs.js";
import { NoImages } from "./no-images.js";
import { PullButton } from "./pull-dialog.js";
import { ImageLink, referenceOf } from "./reference.js";
import { RulesDialog } from "./rules-dialog.js";
import { Transfers } from "./transfers.js";

const MAX_NAMED_HOSTS = 4;

/** @param {Schema<"Image">} image */
function replicas(image) {
  const intact = image.holders.filter((node) => !image.damaged_on.includes(node));
  const names = intact.length > MAX_NAMED_HOSTS ? [count(intact.length, "host")] : intact;
  return html`<span class="row">
    ${names.map((name) => html`<${Badge}>${name}<//>`)}
    ${image.damaged_on.map((node) => html`<${Badge} tone="danger">Damaged on ${node}<//>`)}
    ${image.holders.length === 0 && html`<${Badge} tone="danger">No replica<//>`}
  </span>`;
}

/** @param {Schema<"Image">} image */
function users(image) {
  return html`<${VmCount} value=${image.used_by} filter="image:${referenceOf(image)}" />`;
}

/** @type {Column<Schema<"Image">>[]} */
const COLUMNS = [
  {
    id: "name",
    label: "Image",
    sort: referenceOf,
    cell: (image) => html`<${ImageLink} reference=${referenceOf(image)} />`,
  },
  {
    id: "size",
    label: "Size",
    sort: (image) => image.size_bytes,
    cell: (image) => bytes(image.size_bytes),
  },
  { id: "format", label: "Format", wide: true, cell: (image) => (image.is_iso ? "iso" : image.format) },
  { id: "replicas", label: "Stored on", wide: true, sort: (image) => image.holders.length, cell: replicas },
  {
    id: "used",
    label: "Used by",
    sort: (image) => image.used_by,
    cell: users,
  },
  { id: "tenant", label: "Tenant", wide: true, sort: (image) => image.tenant, cell: (image) => image.tenant },
  {
    id: "created",
    label: "Added",
    wide: true,
    sort: (image) => image.created_at_ms,
    cell: (image) => html`<${Time} ms=${image.created_at_ms} />`,
  },
  {
    id: "actions",
    label: "Actions",
    hideLabel: true,
    align: "end",
    cell: (image) =>
      html`<${Menu} iconOnly label=${`Actions for ${referenceOf(image)}`} items=${imageActions(image)} />`,
  },
];

/** @param {{query: Record<string, string>}} props */
export default function Images({ query }) {
  const catalog = useImages();
  const images = [...catalog.values()];
  const isSynced = useSynced();
  const search = query.q ?? "";
  const rows = images.filter((image) =>
    `${referenceOf(image)} ${image.tenant}`.toLowerCase().includes(search.toLowerCase()),
  );
  const isos = rows.filter((image) => image.is_iso);
  const disks = rows.filter((image) => !image.is_iso);
  const total = images.reduce((sum, image) => sum + image.size_bytes, 0);
  const { rules, revision = 0 } = useCall("ClusterService/GetImageRules", {}).data ?? {};
  const actions = html`
    <${Button} needs="ClusterService/SetImageRules" disabled=${!rules} onClick=${() => rules && openDialog(RulesDialog, { rules, revision })}>Rules<//>
    <${PullButton} />
    <${Button} icon="download" needs="VmImageService/FetchVmImage" onClick=${() => openDialog(FetchDialog, {})}>Fetch from URL<//>
    <${Button} kind="primary" icon="upload" needs="VmImageService/UploadVmImage" onClick=${() => openDialog(UploadDialog, {})}>
      Upload image
    <//>`;
  const install = html`<${Button} small href=${href("create-vm", { source: "iso" })} needs="VmService/CreateVm">Install a VM<//>`;
  const empty = images.length
    ? html`<${Empty} icon="search" title="No image matches the filter" />`
    : html`<${NoImages} />`;
  return html`<${Page} title="Images" actions=${actions}
    subtitle=${images.length > 0 && `${count(images.length, "image")}, ${bytes(total)} in total`}>
    <${Transfers} refresh=${catalog} />
    ${
      images.length > 0 &&
      html`<div class="toolbar">
        <${SearchInput} label="Filter images" value=${search} onChange=${(/** @type {string} */ q) => setQuery({ q })} />
      </div>`
    }
    ${
      (disks.length > 0 || isos.length === 0) &&
      html`<${Card} flush title=${isos.length > 0 && "Disk images"}>
        <${Table} label="Images" columns=${COLUMNS} rows=${disks} rowKey=${referenceOf} initialSort="name"
          empty=${isSynced ? empty : html`<${Loading} />`} />
      <//>`
    }
    ${
      isos.length > 0 &&
      html`<${Card} flush title="ISO files" actions=${install}>
        <${Table} label="ISO files" columns=${COLUMNS} rows=${isos} rowKey=${referenceOf} initialSort="name" />
      <//>`
    }
  <//>`;
}
