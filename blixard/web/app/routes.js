// The table of screens. A screen is the default export of its module, and is loaded when it is first shown.
import { matchPath } from "./router.js";

/** @typedef {{params: Record<string, string>, query: Record<string, string>}} ScreenProps */

/**
 * @typedef {object} Route
 * @property {string} path a pattern such as "/vms/:name/:tab?"
 * @property {string} [section] the entry of the navigation that is marked as current
 * @property {boolean} [bare] shows the screen without the shell, for a window of its own
 * @property {() => Promise<{default: (props: never) => unknown}>} load
 */

/** @type {Route[]} */
export const ROUTES = [
  { path: "/", section: "overview", load: () => import("../screens/overview/overview.js") },
  { path: "/vms", section: "vms", load: () => import("../screens/vms/vm-list.js") },
  { path: "/vms/:name/:tab?", section: "vms", load: () => import("../screens/vm/vm.js") },
  { path: "/create-vm", section: "vms", load: () => import("../screens/vm/create.js") },
  { path: "/edit-vm/:name", section: "vms", load: () => import("../screens/vm/edit.js") },

  { path: "/operations", section: "operations", load: () => import("../screens/operations/operation-list.js") },
  { path: "/operations/:id", section: "operations", load: () => import("../screens/operations/operation.js") },
];

/**
 * @typedef {object} Section
 * @property {string} id also the first segment of its address, except for the overview
 * @property {string} label
 * @property {string} icon
 * @property {"" | "Compute" | "Storage" | "Cluster"} group
 * @property {Method | Method[]} [needs] hides the entry from users who may call none of these methods
 */

/** @type {Section[]} */
export const SECTIONS = [
  { id: "overview", label: "Overview", icon: "overview", group: "" },
  { id: "vms", label: "Virtual machines", icon: "vm", group: "Compute", needs: "VmService/ListVms" },

  {
    id: "operations",
    label: "Operations",
    icon: "operations",
    group: "Cluster",
    needs: "OperationService/ListOperations",
  },
];

/** @param {string} path */
export function findRoute(path) {
  for (const route of ROUTES) {
    const params = matchPath(route.path, path);
    if (params) return { route, params };
  }
  return { route: undefined, params: {} };
}
