import { useMemo, useRef, useState } from "preact/hooks";

/** @import { Line } from "./arrange.js" */
/** @typedef {Schema<"VmSummary">} Vm */

/**
 * Tracks the selected VMs. Only VMs that match the filter count as selected, so an action never affects a hidden VM.
 * @param {Vm[]} matching
 * @param {Line[]} lines
 */
export function useSelection(matching, lines) {
  const [uuids, setUuids] = useState(/** @type {Set<string>} */ (new Set()));
  const lastToggled = useRef("");
  const vms = useMemo(() => (uuids.size ? matching.filter((vm) => uuids.has(vm.uuid)) : []), [matching, uuids]);

  /** @type {(changed: Vm[], selected: boolean) => void} */
  const set = (changed, selected) => {
    const next = new Set(uuids);
    for (const { uuid } of changed) {
      if (selected) next.add(uuid);
      else next.delete(uuid);
    }
    setUuids(next);
  };

  /**
   * @param {Vm} vm
   * @param {boolean} extend also changes the lines between this VM and the VM that was toggled last
   */
  const toggle = (vm, extend) => {
    const here = lines.findIndex(({ key }) => key === vm.uuid);
    const there = extend ? lines.findIndex(({ key }) => key === lastToggled.current) : -1;
    const range = there < 0 ? [{ vm }] : lines.slice(Math.min(here, there), Math.max(here, there) + 1);
    lastToggled.current = vm.uuid;
    set(
      range.flatMap((line) => line.vm ?? []),
      !uuids.has(vm.uuid),
    );
  };

  return { uuids, vms, set, toggle, clear: () => setUuids(new Set()) };
}

/** @typedef {ReturnType<typeof useSelection>} Selection */
