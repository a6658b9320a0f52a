// Pure: applies the messages of Watch to the page's copy of the cluster.

/**
 * @typedef {object} Snapshot
 * @property {Map<string, Schema<"VmSummary">>} vms by name
 * @property {Map<string, Schema<"Node">>} nodes by name
 * @property {Map<string, Schema<"Operation">>} operations by ID
 * @property {Map<string, Schema<"Image">>} images by "name:version"
 * @property {Map<string, Schema<"Volume">>} volumes by name
 * @property {Schema<"ClusterSummary"> | null} cluster
 * @property {number} vmCount the number of VMs, which is known before all of them have arrived
 * @property {boolean} synced whether the first listing is complete
 * @property {number} index the position in the cluster's log
 * @property {Record<string, number>} changes how often each kind of resource without rows has changed
 */

/** @type {Snapshot} */
export const EMPTY = {
  vms: new Map(),
  nodes: new Map(),
  operations: new Map(),
  images: new Map(),
  volumes: new Map(),
  cluster: null,
  vmCount: 0,
  synced: false,
  index: 0,
  changes: {},
};

/**
 * Returns the same map if nothing changed, so that its subscribers are not drawn again.
 * @template Row
 * @param {Map<string, Row>} rows
 * @param {Row[]} updated
 * @param {string[]} removed
 * @param {(row: Row) => string} keyOf
 */
function merge(rows, updated, removed, keyOf) {
  if (!updated.length && !removed.length) return rows;
  const next = new Map(rows);
  for (const key of removed) next.delete(key);
  for (const row of updated) next.set(keyOf(row), row);
  return next;
}

/**
 * Watch identifies a VM by its UUID, and the page by its name. This returns the names that were deleted or renamed.
 * @param {Snapshot["vms"]} vms
 * @param {Schema<"WatchReply">} message
 */
function vacatedNames(vms, message) {
  const newlyNamed = message.vms.filter((vm) => vms.get(vm.name)?.uuid !== vm.uuid);
  const uuids = new Set([...message.removed.vms, ...newlyNamed.map((vm) => vm.uuid)]);
  if (!uuids.size) return [];
  return [...vms.values()].filter((vm) => uuids.has(vm.uuid)).map((vm) => vm.name);
}

/**
 * @param {Snapshot} previous
 * @param {Schema<"WatchReply">} message
 * @returns {Snapshot}
 */
export function applyMessage(previous, message) {
  const old = message.reset ? { ...EMPTY, changes: previous.changes } : previous;
  const { removed } = message;
  const changes = { ...old.changes };
  for (const kind of message.changed) changes[kind] = (changes[kind] ?? 0) + 1;
  return {
    vms: merge(old.vms, message.vms, vacatedNames(old.vms, message), (vm) => vm.name),
    nodes: merge(old.nodes, message.nodes, removed.nodes, (node) => node.name),
    operations: merge(old.operations, message.operations, removed.operations, (operation) => operation.id),
    images: merge(old.images, message.images, removed.images, (image) => `${image.name}:${image.version}`),
    volumes: merge(old.volumes, message.volumes, removed.volumes, (volume) => volume.name),
    cluster: message.cluster ?? old.cluster,
    vmCount: message.vm_count,
    synced: old.synced || message.synced,
    index: message.index,
    changes,
  };
}
