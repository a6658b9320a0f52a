/** @typedef {{kind: "same" | "added" | "removed", text: string}} DiffLine */

/** @param {string} text */
function lines(text) {
  return text ? text.replace(/\n$/, "").split("\n") : [];
}

/**
 * Compares two short texts line by line, by their longest common subsequence.
 * @param {string} before
 * @param {string} after
 * @returns {DiffLine[]}
 */
export function diffLines(before, after) {
  const old = lines(before);
  const next = lines(after);
  const width = next.length + 1;
  const lengths = new Uint32Array((old.length + 1) * width);
  /** The length of the common subsequence of `old` from line i and `next` from line j. */
  const common = (/** @type {number} */ i, /** @type {number} */ j) => lengths[i * width + j] ?? 0;
  for (let i = old.length - 1; i >= 0; i--) {
    for (let j = next.length - 1; j >= 0; j--) {
      lengths[i * width + j] =
        old[i] === next[j] ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
    }
  }
  /** @type {DiffLine[]} */
  const result = [];
  let i = 0;
  let j = 0;
  while (i < old.length || j < next.length) {
    if (old[i] === next[j]) {
      result.push({ kind: "same", text: old[i++] ?? "" });
      j++;
    } else if (j === next.length || (i < old.length && common(i + 1, j) >= common(i, j + 1))) {
      result.push({ kind: "removed", text: old[i++] ?? "" });
    } else {
      result.push({ kind: "added", text: next[j++] ?? "" });
    }
  }
  return result;
}

/**
 * Returns JSON in which the order of keys does not matter.
 * @param {unknown} value
 */
export function canonical(value) {
  return JSON.stringify(value, (_key, item) => {
    if (typeof item !== "object" || item === null || Array.isArray(item)) return item;
    return Object.fromEntries(Object.entries(item).sort(([a], [b]) => (a < b ? -1 : 1)));
  });
}

/**
 * Returns the names of the fields that differ, including those that only one of the objects has.
 * @param {Record<string, unknown>} before
 * @param {Record<string, unknown>} after
 */
export function changedFields(before, after) {
  return Object.keys({ ...before, ...after }).filter((field) => canonical(before[field]) !== canonical(after[field]));
}
