// The off-site copies of backup stores, and the result of their last runs.
import { useCall } from "../../api/hooks.js";
import { href } from "../../app/router.js";
import { Button, Card, Empty, Facts, Loaded, Menu, Notice, openDialog, State, Time } from "../../components/index.js";
import { bytes, count, dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { CopyDialog, DeleteDialog, PauseDialog, RunDialog, SET_COPY, specFacts } from "./offsite-dialogs.js";

export function OffsiteCopies() {
  const refresh = useChanges("offsite_copies", "backup_operations");
  const result = useCall("OffsiteCopyService/ListOffsiteCopies", {}, { every: 30_000, refresh });
  const create = html`<${Button} kind="primary" icon="plus" needs=${SET_COPY} onClick=${() => openDialog(CopyDialog, {})}>
    Create off-site copy
  <//>`;
  /** @param {Schema<"ListOffsiteCopiesReply">} reply */
  const body = ({ copies }) =>
    copies.length
      ? html`<div class="row spread"><span class="muted">${count(copies.length, "bucket")}</span>${create}</div>
          ${copies.map((copy) => html`<${OffsiteCopy} key=${copy.spec.name} copy=${copy} />`)}`
      : html`<${Card}>
          <${Empty} icon="backup" title="No off-site copies" action=${create}>
            An off-site copy keeps the backups of a store in an S3 bucket. An administrator first names the bucket in
            the setting <code>backup.buckets</code>, and initializes it under Stores.
          <//>
        <//>`;
  return html`<${Loaded} result=${result}>${body}<//>`;
}

/** @param {{copy: Schema<"OffsiteCopy">}} props */
function OffsiteCopy({ copy }) {
  const { spec, run, state } = copy;
  /** @param {(props: {copy: Schema<"OffsiteCopy">, onClose: () => void}) => Children} dialog */
  const open = (dialog) => () => openDialog(dialog, { copy });
  const items = [
    { label: "Run now", icon: "start", needs: "OffsiteCopyService/StartOffsiteCopy", onSelect: open(RunDialog) },
    { label: "Edit", icon: "edit", needs: SET_COPY, onSelect: open(CopyDialog) },
    {
      label: spec.paused ? "Resume" : "Pause",
      icon: spec.paused ? "start" : "pause",
      needs: SET_COPY,
      onSelect: open(PauseDialog),
    },
    {
      label: "Delete",
      icon: "delete",
      needs: "OffsiteCopyService/DeleteOffsiteCopy",
      danger: true,
      onSelect: open(DeleteDialog),
    },
  ];
  const actions = html`<${State} value=${copy.overdue && state !== "failed" ? "overdue" : state} />
    <${Menu} iconOnly label=${`Actions for ${spec.name}`} items=${items} />`;
  const { backups, copied_backups, uploaded_bytes, locked_until_ms } = run.result;
  const catalog = `${href("backups", "all")}?store=${encodeURIComponent(spec.name)}`;
  const status = [
    ["Last success", run.succeeded_ms ? html`<${Time} ms=${run.succeeded_ms} />` : "None yet"],
    run.succeeded_ms > 0 && ["Copied", `${count(copied_backups, "backup")}, ${bytes(uploaded_bytes)}`],
    run.succeeded_ms > 0 && ["In the bucket", html`<a href=${catalog}>${count(backups, "backup")}</a>`],
    locked_until_ms > 0 && ["Locked until", dateTime(locked_until_ms)],
    state === "running" && ["Running on", run.node],
    copy.operation && ["Operation", html`<a href=${href("operations", copy.operation)}>Show the progress</a>`],
    copy.next_at_ms > 0 && ["Next run", html`<${Time} ms=${copy.next_at_ms} />`],
  ];
  return html`<${Card} title=${spec.name} actions=${actions}>
    <div class="stack">
      ${run.message && html`<${Notice} tone="danger">${run.message}<//>`}
      <div class="grid two"><${Facts} items=${specFacts(spec)} /><${Facts} items=${status} /></div>
    </div>
  <//>`;
}
