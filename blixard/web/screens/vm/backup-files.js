// The dialog that lists the files in a backup and downloads them.

import { useEffect, useState } from "preact/hooks";
import { callToEnd } from "../../api/client.js";
import { ApiError, asApiError } from "../../api/errors.js";
import { useCall } from "../../api/hooks.js";
import {
  Button,
  Dialog,
  errorText,
  IconButton,
  Loaded,
  Notice,
  SearchInput,
  SelectField,
  Table,
} from "../../components/index.js";
import { bytes, count, dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useLeaveGuard } from "../../lib/leave-guard.js";
import { decodeBytes, saveFile } from "../../lib/save-file.js";
import { diskOptions } from "./backup-dialogs.js";

/** @typedef {Schema<"VmBackupFile">} BackupFile */

/** The page holds a download in memory, because the request needs a header that a link cannot send. */
const DOWNLOAD_BYTES_MAX = 512 * 2 ** 20;
const ROWS_MAX = 200;

/**
 * Saves a file, or a directory as a tar archive, and returns the warnings.
 * @param {object} request
 * @param {string} name
 * @param {AbortSignal} signal
 * @param {(receivedBytes: number) => void} onProgress
 */
async function download(request, name, signal, onProgress) {
  /** @type {BlobPart[]} */
  const parts = [];
  let received = 0;
  let suffix = "";
  /** @param {ReplyOf<"VmService/ReadVmBackupFile">} item */
  const onItem = ({ file, data }) => {
    const part = decodeBytes(data);
    parts.push(part);
    received += part.length;
    if (file?.kind === "directory") suffix = ".tar";
    if (Math.max(received, file?.size_bytes ?? 0) > DOWNLOAD_BYTES_MAX) {
      const message = `${name} is larger than ${bytes(DOWNLOAD_BYTES_MAX)}. Use blixard vm backup restore-file.`;
      throw new ApiError({ code: "resource_exhausted", message });
    }
    onProgress(received);
  };
  const last = await callToEnd("VmService/ReadVmBackupFile", request, { signal, onItem });
  if (!last?.sha256) throw new ApiError({ code: "unavailable", message: "The download was interrupted." });
  saveFile(name + suffix, parts);
  return last.warnings;
}

/** Runs one download at a time, and cancels the download when the dialog closes. */
function useDownload() {
  const [wanted, setWanted] = useState(/** @type {{request: object, name: string} | null} */ (null));
  const [notice, setNotice] = useState(/** @type {Children} */ (null));
  useEffect(() => {
    if (!wanted) return;
    const controller = new AbortController();
    const showProgress = (/** @type {number} */ received) =>
      setNotice(html`<${Notice}>Downloading ${wanted.name}: ${bytes(received)}<//>`);
    showProgress(0);
    download(wanted.request, wanted.name, controller.signal, showProgress)
      .then(
        (warnings) => setNotice(warnings.map((warning) => html`<${Notice} tone="warn">${warning}<//>`)),
        (error) => setNotice(html`<${Notice} tone="danger">${errorText(asApiError(error))}<//>`),
      )
      .finally(() => setWanted(null));
    return () => controller.abort();
  }, [wanted]);
  return { start: setWanted, busy: Boolean(wanted), notice };
}

/** @param {Schema<"VmBackupPartition">} partition */
function partitionOption({ number, file_system, size_bytes }) {
  return { value: String(number), label: `${number}: ${file_system || "unsupported"}, ${bytes(size_bytes)}` };
}

/** @param {import("./backup-dialogs.js").BackupDialogProps} props */
export function BackupFilesDialog({ backup, onClose }) {
  const [place, setPlace] = useState({ disk: "", partition: 0, names: /** @type {string[]} */ ([]) });
  const [filter, setFilter] = useState("");
  const { disk, partition, names } = place;
  const pathOf = (/** @type {string[]} */ components) => `/${components.join("/")}`;
  const request = { name: backup.name, backup: backup.id, store: backup.store, disk, partition };
  const result = useCall("VmService/BrowseVmBackup", { ...request, path: pathOf(names) });
  const { start, busy, notice } = useDownload();
  const guard = useLeaveGuard({ running: busy && "Download", submitted: true });

  /** @param {Partial<typeof place>} change */
  const go = (change) => {
    setPlace({ ...place, names: [], ...change });
    setFilter("");
  };
  /** @param {BackupFile} file */
  const nameCell = ({ name, kind, link_target }) =>
    kind === "directory"
      ? html`<${Button} small kind="quiet" icon="chevron-right" onClick=${() => go({ names: [...names, name] })}>${name}<//>`
      : html`<span class="vm-text">${name}</span>${link_target && html`<span class="muted vm-text"> → ${link_target}</span>`}`;
  /** @param {BackupFile} file */
  const downloadCell = ({ name, kind }) =>
    kind !== "other" &&
    html`<${IconButton} small icon="download" label="Download ${name}" disabled=${busy}
      onClick=${() => start({ name, request: { ...request, path: pathOf([...names, name]) } })} />`;
  /** @type {Column<BackupFile>[]} */
  const columns = [
    { id: "name", label: "Name", cell: nameCell },
    { id: "modified", label: "Modified", wide: true, cell: (file) => dateTime(file.modified_at_ms) },
    { id: "size", label: "Size", align: "end", cell: (file) => (file.kind === "file" ? bytes(file.size_bytes) : "") },
    { id: "actions", label: "Actions", hideLabel: true, align: "end", cell: downloadCell },
  ];
  /** @param {ReplyOf<"VmService/BrowseVmBackup">} reply */
  const listing = ({ files, warnings }) => {
    const matches = files.filter((file) => file.name.toLowerCase().includes(filter.toLowerCase()));
    return html`
      ${warnings.map((warning) => html`<${Notice} tone="warn">${warning}<//>`)}
      <${Table} label="Files" columns=${columns} rows=${matches.slice(0, ROWS_MAX)} empty="No files." />
      ${matches.length > ROWS_MAX && html`<p class="small muted">Use the filter to find the other ${count(matches.length - ROWS_MAX, "file")}.</p>`}
    `;
  };
  const partitions = result.data?.partitions ?? [];
  return html`
    <${Dialog} size="wide" title="Files of ${backup.name} as of ${dateTime(backup.created_at_ms)}" guard=${guard} onClose=${onClose}>
      <div class="form-row">
        <${SelectField} label="Disk" name="disk" options=${diskOptions(backup)} value=${disk}
          onChange=${(/** @type {string} */ value) => go({ disk: value, partition: 0 })} />
        ${
          partitions.length > 1 &&
          html`<${SelectField} label="Partition" name="partition" options=${partitions.map(partitionOption)}
            value=${String(result.data?.partition)} onChange=${(/** @type {string} */ value) => go({ partition: Number(value) })} />`
        }
      </div>
      <div class="row spread">
        <div class="row">
          <${IconButton} icon="arrow-up" label="Parent directory" disabled=${names.length === 0} onClick=${() => go({ names: names.slice(0, -1) })} />
          <span class="mono vm-text">${pathOf(names)}</span>
        </div>
        <${SearchInput} label="Filter files" value=${filter} onChange=${setFilter} />
      </div>
      ${notice}
      <${Loaded} result=${result}>${listing}<//>
    <//>
  `;
}
