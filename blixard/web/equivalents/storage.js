// Equivalents of the calls for images and volumes.

import { bulkCommand, command, isEmpty, nonEmpty, pairs, size, task } from "./values.js";
import { Expression } from "./yaml.js";

/** @typedef {import("./values.js").Mapping} Mapping */
/** @typedef {import("./values.js").Equivalent} Equivalent */

/** The module and the CLI write "all" for the API's "*". @param {string[]} [selectors] */
const nodeSelectors = (selectors = []) => selectors.map((selector) => (selector === "*" ? "all" : selector));

/**
 * @param {any} request
 * @param {{ options: Record<string, unknown>, args?: string[], flags?: import("./shell.js").Flags }} source
 * @returns {Equivalent}
 */
function importImage({ name, version, format, sha256, checksum, metadata, tenant }, { options, args = [], flags }) {
  const shared = nonEmpty({ checksum: checksum || sha256, format, tenant });
  return {
    task: task("Import the image", `${name}:${version}`, "image", {
      name,
      version,
      ...options,
      ...shared,
      ...nonEmpty({ metadata }),
    }),
    commands: [command("image import", args, { name, version, ...flags, ...shared, metadata: pairs(metadata) })],
  };
}

/** `context.file`: the name of the chosen file. @type {Mapping} */
function uploadImage(request, { file }) {
  // Both tools measure the file and resume an upload by themselves.
  void [request.size_bytes, request.resumable, request.offset_bytes, request.offset_sha256];
  const path = `./${file}`;
  return importImage(request, { options: { controller_path: path }, args: [path] });
}

/** @type {Mapping} */
function fetchImage(request) {
  if (request.from_catalog) {
    const { name, version, refresh } = request;
    return {
      task: task("Pull", `${name}:${version}`, "image", { name, version, catalog: refresh ? "latest" : "present" }),
      commands: [command("image pull", [`${name}:${version}`], nonEmpty({ refresh }))],
    };
  }
  const { url, username, password, headers } = request;
  // The query string of a signed URL is a credential, as are the password and the headers.
  const shownUrl = url.replace(/\?.*/s, "?QUERY").replace(/\/\/([^/@:]*):[^/]*@/, "//$1:PASSWORD@");
  const options = nonEmpty({
    url: shownUrl === url ? url : new Expression("image_url"),
    url_username: username,
    url_password: password && new Expression("image_password"),
    url_headers: !isEmpty(headers) && new Expression("image_headers"),
  });
  const flags = nonEmpty({ user: username, header: !isEmpty(headers) && "@headers.txt" });
  return importImage(request, { options, args: [shownUrl], flags });
}

/**
 * The task gives complete lists of nodes, and the commands add and remove the difference.
 * @param {{ name: string, version: string }} image
 * @param {{ replicas?: number, pins?: string[], prefetch?: string[] }} wanted The fields that change.
 * @param {{ pins?: string[], prefetch?: string[] } | undefined} current
 * @returns {Equivalent}
 */
function distribute({ name, version }, { replicas, pins, prefetch }, current) {
  if ((pins || prefetch) && !current) throw new Error("The equivalents need the image's current `placing` as context.");
  const reference = `${name}:${version}`;
  const missing = (/** @type {string[]} */ from = [], /** @type {string[]} */ among = []) =>
    nodeSelectors(from.filter((selector) => !among.includes(selector)));
  const steps = [
    { verb: "image unpin", nodes: pins && missing(current?.pins, pins) },
    { verb: "image pin", nodes: pins && missing(pins, current?.pins) },
    { verb: "image prefetch", nodes: prefetch && missing(current?.prefetch, prefetch), cancel: true },
    { verb: "image prefetch", nodes: prefetch && missing(prefetch, current?.prefetch) },
  ];
  const lists = { pinned: pins && nodeSelectors(pins), prefetched: prefetch && nodeSelectors(prefetch) };
  return {
    task: task("Distribute the image", reference, "image", { name, version, replicas, ...lists }),
    commands: [
      ...(replicas === undefined ? [] : [command("image share", [reference], { replicas })]),
      ...steps.flatMap(({ verb, nodes, cancel }) =>
        nodes?.length ? [command(verb, [reference, ...nodes], { cancel })] : [],
      ),
    ],
  };
}

/** @type {Mapping} */
function deleteImage({ name, version }) {
  return {
    task: task("Delete the image", `${name}:${version}`, "image", { name, version, state: "absent" }),
    commands: [bulkCommand("image delete", `${name}:${version}`, { yes: true })],
  };
}

/** `context.placing`: the image's current placing. @type {Mapping} */
function applyImage(request, context) {
  if (request.absent) return deleteImage(request, context);
  void request.sha256; // names the existing content, which the module and the CLI look up by themselves
  /** @type {Record<string, unknown>} */
  const defaults = { replicas: 0, pins: [], prefetch: [] };
  /** @type {string[]} */
  const mask = request.placing_mask ?? [];
  const placing = request.placing ?? {};
  const wanted = Object.fromEntries(mask.map((field) => [field, placing[field] ?? defaults[field]]));
  return distribute(request, wanted, context.placing);
}

/**
 * @param {string} verb
 * @param {string} state The state of blixard_image_replica.
 * @param {string} subcommand
 * @param {import("./shell.js").Flags} [flags]
 * @returns {Mapping}
 */
function onReplica(verb, state, subcommand, flags) {
  return ({ name, version, node }) => ({
    task: task(verb, `${name}:${version}`, "image_replica", { name, version, ...nonEmpty({ node }), state }),
    commands: [command(subcommand, [`${name}:${version}`], { ...nonEmpty({ node }), ...flags })],
  });
}

/** @type {Mapping} */
function setImageRules({ rules, update_mask }) {
  const changed = update_mask.map((/** @type {string} */ name) => [name, rules[name]]);
  const flags = changed.map((/** @type {[string, number | boolean]} */ [name, value]) =>
    value === false ? [`no-${name}`, true] : [name.replaceAll("_", "-"), value],
  );
  return {
    task: task("Set the image rules of", "the cluster", "cluster", { images: Object.fromEntries(changed) }),
    commands: [command("image rules", [], Object.fromEntries(flags))],
  };
}

/** @type {Mapping} */
function applyVolume({ name, size_mib, tenant, pool, node, absent, deletion_protection, create_only }) {
  if (absent) {
    return {
      task: task("Delete the volume", name, "volume", { name, state: "absent" }),
      commands: [command("volume delete", [name], { yes: true })],
    };
  }
  if (deletion_protection) {
    const isOn = deletion_protection === "enabled";
    return {
      task: task("Set the deletion protection of", name, "volume", { name, deletion_protection: isOn }),
      commands: [command("volume update", [name], { "deletion-protection": isOn, "no-deletion-protection": !isOn })],
    };
  }
  if ((pool || node) && !create_only) {
    const place = nonEmpty({ pool, node });
    return {
      task: task("Move the volume", name, "volume", { name, ...place }),
      commands: [command("volume move", [name], place)],
    };
  }
  const shared = { size: size(size_mib), ...nonEmpty({ tenant: create_only && tenant, pool }) };
  return {
    task: task(`${create_only ? "Create" : "Resize"} the volume`, name, "volume", { name, ...shared }),
    commands: [command(`volume ${create_only ? "create" : "resize"}`, [name], shared)],
  };
}

/** @type {Mapping} */
function setPool({ spec, update_mask, create_only, ceph_key }) {
  const { name, ...all } = spec;
  /** @type {Record<string, any>} */
  const fields = create_only
    ? nonEmpty(all)
    : Object.fromEntries(Object.entries(all).filter(([field]) => isEmpty(update_mask) || update_mask.includes(field)));
  const { nodes, quotas_mib, ceph_monitors, ...flags } = fields;
  // The key is never displayed: the task reads a variable, and the command reads a file.
  const cephOptions = nonEmpty({ ceph_monitors, ceph_key: ceph_key && new Expression("ceph_key") });
  const cephFlags = nonEmpty({ "ceph-monitor": ceph_monitors, "ceph-key-file": ceph_key && "ceph.key" });
  const sizes = Object.entries(quotas_mib ?? {}).map(([tenant, mib]) => [tenant, size(mib)]);
  const quotas = quotas_mib && Object.fromEntries(sizes);
  const quota = quotas_mib && (sizes.length ? sizes.map((pair) => pair.join("=")) : [""]);
  const options = { name, ...flags, ...cephOptions, nodes, quotas, ...(flags.tenant === "" && { tenant: "*" }) };
  const node = nodes?.length === 0 ? [""] : nodes;
  const negated = {
    "no-plain-directory": !create_only && flags.plain_directory === false,
    "no-ceph-secure": !create_only && flags.ceph_secure === false,
  };
  return {
    task: task(create_only ? "Create the pool" : "Change the pool", name, "pool", options),
    commands: [
      command(create_only ? "pool create" : "pool update", [name], { ...flags, ...cephFlags, ...negated, node, quota }),
    ],
  };
}

/** @type {Record<string, Mapping>} */
export const STORAGE_MAPPINGS = {
  "VmImageService/UploadVmImage": uploadImage,
  "VmImageService/FetchVmImage": fetchImage,
  "VmImageService/DeleteVmImage": deleteImage,
  "VmImageService/ApplyVmImage": applyImage,
  "VmImageService/DropVmImageCopy": onReplica("Remove a replica of", "absent", "image drop"),
  "VmImageService/CancelImageTransfer": onReplica("Cancel the transfer of", "cancelled", "image transfers", {
    cancel: true,
  }),
  "ClusterService/SetImageRules": setImageRules,
  "VolumeService/ApplyVolume": applyVolume,

  "PoolService/SetPool": setPool,
  "PoolService/AcceptEmptyPool": ({ name, node }) => ({
    task: task("Accept the empty storage of the pool", name, "pool_accept_empty", { name, ...nonEmpty({ node }) }),
    commands: [command("pool accept-empty", [name], nonEmpty({ node, yes: true }))],
  }),
  "PoolService/DeletePool": ({ name }) => ({
    task: task("Delete the pool", name, "pool", { name, state: "absent" }),
    commands: [command("pool delete", [name], { yes: true })],
  }),
};
