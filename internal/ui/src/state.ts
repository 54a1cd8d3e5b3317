// The state of the page is in its address, so that users can bookmark a view or send it to others.
import { computed, signal } from "@preact/signals";
import { asClient, asServer } from "./api-common";

/** The filters of the table, as the user has typed them. The keys are also those in the address. */
export const noFilters = { node: "", source: "", destination: "", dport: "", verdict: "", text: "" };
export type Filters = typeof noFilters;

export interface View {
  at: number; // selected moment in ms; 0: now, updated automatically
  range: number; // length of the timeline in seconds
  end: number; // end of the timeline in ms; 0: now
  from: string; // selected line
  to: string;
  port: string;
  party: string; // selected workload
  paths: boolean; // show the paths from the internet to the selected workload
  assertion: string; // selected assertion
  ns: string; // chosen namespace; "": all
  whatIf: boolean;
  adoption: boolean; // show the way of each namespace to default deny
  all: boolean; // also show common lines, such as DNS
  table: boolean; // show the table of flows
  filters: Filters;
  theme: "" | "dark" | "light"; // "": as in the system's settings
}

const none: View = { at: 0, range: 3600, end: 0, from: "", to: "", port: "", party: "", paths: false, assertion: "", ns: "", whatIf: false, adoption: false, all: false, table: false, filters: noFilters, theme: "" };

export const ranges: [number, string][] = [
  [900, "15 min"],
  [3600, "1 h"],
  [21600, "6 h"],
  [86400, "24 h"],
  [604800, "7 d"],
];

function read(hash: string): View {
  const p = new URLSearchParams(hash.replace(/^#/, ""));
  const time = (key: string) => Date.parse(p.get(key) ?? "") || 0;
  const theme = p.get("theme");
  const range = Number(p.get("range"));
  return {
    at: time("at"),
    end: time("end"),
    range: ranges.some(([r]) => r === range) ? range : none.range,
    from: asClient(p.get("from") ?? ""),
    to: asServer(p.get("to") ?? ""),
    port: p.get("port") ?? "",
    party: asServer(p.get("party") ?? ""),
    paths: p.has("paths"),
    assertion: p.get("assertion") ?? "",
    ns: p.get("ns") ?? "",
    whatIf: p.has("whatif"),
    adoption: p.has("adoption"),
    all: p.has("all"),
    table: p.has("flows"),
    filters: Object.fromEntries(Object.keys(noFilters).map((key) => [key, p.get(key) ?? ""])) as Filters,
    theme: theme === "dark" || theme === "light" ? theme : "",
  };
}

/** write returns the address for a view. It does not encode slashes, since people read these links. */
export function write(v: View): string {
  const parts: string[] = [];
  const add = (key: string, value: string) => value && parts.push(`${key}=${encodeURIComponent(value).replace(/%2F/g, "/").replace(/%3A/g, ":")}`);
  add("at", v.at ? new Date(v.at).toISOString() : "");
  add("end", v.end ? new Date(v.end).toISOString() : "");
  add("range", v.range === none.range ? "" : String(v.range));
  for (const key of ["from", "to", "port", "party", "assertion", "ns", "theme"] as const) add(key, v[key]);
  if (v.paths) parts.push("paths");
  if (v.whatIf) parts.push("whatif");
  if (v.adoption) parts.push("adoption");
  if (v.all) parts.push("all");
  if (v.table) parts.push("flows");
  for (const [key, value] of Object.entries(v.filters)) add(key, value);
  return "#" + parts.join("&");
}

export const view = signal<View>(read(location.hash));

const part = computed(() => write({ ...view.value, at: 0, end: 0, range: none.range, port: "", theme: "", filters: noFilters }));

/** chosen returns the view for the map. The map then is not drawn again if only the slider moves. */
export function chosen(): View {
  void part.value;
  return view.peek();
}

/** show changes the view. The browser's Back button returns to the old one, unless the change only continues a drag or a word. */
export function show(change: Partial<View>, continues = false): void {
  const next = { ...view.value, ...change };
  const address = write(next);
  if (address === write(view.value)) return;
  if (continues) history.replaceState(null, "", address);
  else history.pushState(null, "", address);
  view.value = next;
}

export const nothing = { from: "", to: "", port: "", party: "", paths: false, assertion: "", whatIf: false, adoption: false };

addEventListener("popstate", () => (view.value = read(location.hash)));
addEventListener("hashchange", () => (view.value = read(location.hash)));
