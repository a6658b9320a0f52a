// All copies of a VM's data, best first.

import { useCall } from "../../api/hooks.js";
import { Badge, Card, Loaded, Menu, Notice, openDialog, State, Table } from "../../components/index.js";
import { dateTime } from "../../lib/format.js";
import { html } from "../../lib/html.js";
import { useChanges } from "../../store/cluster.js";
import { DeleteOldDiskDialog, ReturnDialog } from "../hosts/old-disks.js";
import { actionsOf } from "./actions.js";
import { RestoreDialog } from "./backup-dialogs.js";

/** @import { TabProps } from "./vm.js" */
/** @typedef {Schema<"RecoveryPoint">} Point */

const KINDS = {
  disks: "Current disks",
  replica: "Replica",
  old_disk: "Old disk",
  backup: "Backup",
  offsite_backup: "Off-site backup",
};
const VERDICTS = {
  unchecked: { label: "Unchecked", tone: "neutral", isGood: true },
  verified: { label: "Verified", tone: "ok", isGood: true },
  drill_passed: { label: "Passed a drill", tone: "ok", isGood: true },
  source_unverified: { label: "Unverified after a failover", tone: "warn", isGood: false },
  drill_failed: { label: "Failed a drill", tone: "danger", isGood: false },
  source_damaged: { label: "Taken from a damaged disk", tone: "danger", isGood: false },
  damaged: { label: "Damaged", tone: "danger", isGood: false },
};

/**
 * Says why a listed backup is bad. A good backup has no verdict in that list.
 * @param {{backup: Schema<"VmBackup">}} props
 */
export function BadVerdict({ backup: { verdict, damage } }) {
  const text = damage ? `Damaged: ${damage}` : verdict && VERDICTS[verdict].label;
  return text && html`<div class="text-danger small vm-text">${text}</div>`;
}

/**
 * Returns the actions that make a point the VM's current data, or delete the point.
 * @param {Point} point
 * @param {TabProps["row"]} vm
 * @param {Schema<"OldDisk">[]} oldDisks
 * @returns {import("../../components/menu.js").MenuAction[]}
 */
function actionsFor({ kind, id, store, at_ms }, vm, oldDisks) {
  if (kind === "replica") {
    const { failover } = actionsOf(vm);
    return failover ? [failover] : [];
  }
  if (kind === "backup" || kind === "offsite_backup") {
    const backup = { id, store, name: vm.name, created_at_ms: at_ms };
    const onSelect = () => openDialog(RestoreDialog, { backup });
    return [{ label: "Restore", icon: "restore", needs: "VmService/RestoreVm", onSelect }];
  }
  const disk = oldDisks.find((old) => kind === "old_disk" && old.id === id);
  if (!disk) return [];
  return [
    {
      label: "Return to this disk",
      icon: "replica",
      needs: "VmService/RecoverVm",
      disabled: disk.paths.length === 0 && "Its host has reported no files",
      onSelect: () => openDialog(ReturnDialog, { disk, name: vm.name }),
    },
    {
      label: "Delete",
      icon: "delete",
      needs: "NodeService/DeleteOldDisk",
      danger: true,
      onSelect: () => openDialog(DeleteOldDiskDialog, { disk }),
    },
  ];
}

/**
 * @param {Point[]} points
 * @param {TabProps["row"]} vm
 * @param {Schema<"OldDisk">[]} oldDisks
 */
function pointsTable(points, vm, oldDisks) {
  const best = points.find(({ reachable, verdict }) => reachable && VERDICTS[verdict].isGood);
  /** @type {Column<Point>[]} */
  const columns = [
    {
      id: "kind",
      label: "Copy",
      cell: (point) => html`
        <strong>${KINDS[point.kind]}</strong> ${point.store ? `in ${point.store}` : `on ${point.node}`}${" "}
        ${point === best && html`<${Badge} tone="ok">Best<//>`}
        ${!point.reachable && html`<${Badge} tone="warn">Unreachable<//>`}
        <div class="muted small vm-text">${point.message}</div>
      `,
    },
    { id: "id", label: "ID", wide: true, cell: ({ id }) => id && html`<code>${id}</code>` },
    { id: "time", label: "Data as of", cell: ({ at_ms }) => (at_ms ? dateTime(at_ms) : "") },
    {
      id: "verdict",
      label: "Verdict",
      cell: ({ verdict }) =>
        html`<${State} value=${verdict} tone=${VERDICTS[verdict].tone} label=${VERDICTS[verdict].label} />`,
    },
    {
      id: "actions",
      label: "Actions",
      hideLabel: true,
      align: "end",
      cell: (point) => {
        const items = actionsFor(point, vm, oldDisks);
        const label = `Actions for the ${KINDS[point.kind].toLowerCase()} ${point.id || `on ${point.node}`}`;
        return items.length > 0 && html`<${Menu} iconOnly label=${label} items=${items} />`;
      },
    },
  ];
  const rowKey = (/** @type {Point} */ { kind, node, store, id }) => [kind, node, store, id].join(" ");
  return html`<${Table} label="Recovery points" columns=${columns} rows=${points} rowKey=${rowKey} />`;
}

/** @param {TabProps} props */
export function RecoveryPoints({ row }) {
  const { name, node, state } = row;
  const refresh = `${node} ${state} ${useChanges("drills")} ${useChanges("old_disks")}`;
  const result = useCall("VmService/ListRecoveryPoints", { name }, { refresh, every: 60_000 });
  const hasOldDisks = result.data?.points.some(({ kind }) => kind === "old_disk");
  const oldDisks = useCall("NodeService/ListOldDisks", hasOldDisks ? {} : null, { refresh }).data?.old_disks ?? [];
  const table = (/** @type {ReplyOf<"VmService/ListRecoveryPoints">} */ { points }) =>
    pointsTable(points, row, oldDisks);
  return html`
    ${result.data?.warnings.map((warning) => html`<${Notice} tone="warn">${warning}<//>`)}
    <${Card} title="Recovery points" subtitle="All copies of the VM's data, best first" flush>
      <${Loaded} result=${result}>${table}<//>
    <//>
  `;
}
