// The button that downloads the diagnostics of all hosts.
import { callToEnd } from "../../api/client.js";
import { ApiError, asApiError } from "../../api/errors.js";
import { Button, errorText, toast } from "../../components/index.js";
import { html } from "../../lib/html.js";
import { Observable, useObservable } from "../../lib/observable.js";
import { decodeBytes, saveFile } from "../../lib/save-file.js";

const METHOD = "ProblemService/ExportSupportArchive";
const WARNINGS_MAX = 3;

/** Collecting can take minutes, so the download continues while the user visits other screens. */
const isRunning = new Observable(false);

async function download() {
  /** @type {BlobPart[]} */
  const parts = [];
  const last = await callToEnd(METHOD, {}, { onItem: ({ data }) => parts.push(decodeBytes(data)) });
  if (!last?.sha256) throw new ApiError({ code: "unavailable", message: "The download was interrupted." });
  saveFile(last.file_name, parts);
  const lines = [
    "The archive contains names and addresses. Read it before you publish it.",
    ...last.warnings.slice(0, WARNINGS_MAX).map((warning) => `Warning: ${warning}`),
  ];
  if (last.warnings.length > WARNINGS_MAX) lines.push("The file summary.json lists all missing parts.");
  toast({ tone: last.warnings.length ? "warn" : "ok", title: "Support archive downloaded", message: lines.join("\n") });
}

async function start() {
  isRunning.set(true);
  try {
    await download();
  } catch (error) {
    toast({ tone: "danger", title: "Cannot download the support archive", message: errorText(asApiError(error)) });
  } finally {
    isRunning.set(false);
  }
}

export function SupportArchiveButton() {
  return html`<${Button} icon="download" needs=${METHOD} busy=${useObservable(isRunning)} onClick=${start}>Support archive<//>`;
}
