export { Button, IconButton } from "./buttons.js";
export { BulkChangeDialog } from "./change/bulk-change-dialog.js";
export { ChangeDialog } from "./change/change-dialog.js";
export { ConfirmButton, obstacleOf, useInvalidField } from "./change/confirm-button.js";
export { dataPathFact, Plan, PlanList, STEP_NAMES } from "./change/plan.js";
export { ChangePlan, ChangePreview, ChangeSection, Equivalents } from "./change/preview.js";
export { useChange } from "./change/use-change.js";
export { needsRestart } from "./change/vm-update.js";
export { CopyBlock, CopyButton, Diff } from "./code.js";
export { Dialog, openDialog } from "./dialog.js";
export { Empty, ErrorState, errorText, Loaded, Loading, MessageLines, Notice } from "./feedback.js";
export {
  AmountInput,
  Checkbox,
  Checklist,
  Field,
  FieldErrors,
  NumberField,
  SearchInput,
  Segmented,
  SelectField,
  TextArea,
  TextField,
} from "./fields.js";
export { Icon } from "./icons.js";
export { Card, Facts, None, Page, Stat, Tabs } from "./layout.js";
export { Menu } from "./menu.js";
export { Badge, HostLink, Labels, Meter, Progress, State, Time, toneOf, VmCount, VmLink } from "./status.js";
export { Table } from "./table.js";
export { toast } from "./toast.js";
export { UserText } from "./user-text.js";
