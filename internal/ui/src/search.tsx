// The search field of the header.
import { useRef, useState } from "preact/hooks";
import { changes, momentOf } from "./causes";
import { namespace, namespaces, now, parties } from "./data";
import { nameOf, objectOf, verbOf } from "./events";
import { namespaceOf } from "./namespace";
import { pick } from "./picker";
import { picture } from "./picture";
import { isForeign } from "./reader";
import { nothing, show, view } from "./state";
import { clock } from "./text";

interface Hit {
  text: string;
  note: string;
  go: () => void;
}

/** find searches for namespaces, workloads, names, changes and times of day. */
function find(words: string): Hit[] {
  const q = words.trim().toLowerCase();
  if (!q) return [];
  const hits: Hit[] = [];
  const time = /^(\d\d?):(\d\d)(?::(\d\d))?$/.exec(q);
  if (time) {
    const at = new Date(now());
    at.setHours(Number(time[1]), Number(time[2]), Number(time[3] ?? 0), 0);
    if (at.getTime() > now()) at.setDate(at.getDate() - 1);
    const ms = at.getTime();
    hits.push({ text: `Go to ${clock(ms)}`, note: at.toDateString(), go: () => goTo(ms) });
  }
  const short = (name: string) => name.slice(name.indexOf("/") + 1);
  const rank = (name: string) => (short(name) === q ? 0 : short(name).startsWith(q) ? 2 : 4) + (isOnMap(name) ? 0 : 1);
  const found = parties.value.filter((p) => p.name.toLowerCase().includes(q));
  for (const p of found.sort((a, b) => rank(a.name) - rank(b.name) || (a.name < b.name ? -1 : 1)).slice(0, 7)) {
    hits.push({ text: p.name, note: p.kind, go: () => select(p.name) });
  }
  for (const ns of namespaces.value?.filter((name) => name.includes(q)).slice(0, 3) ?? []) {
    hits.push({ text: ns, note: "namespace", go: () => pick(ns) });
  }
  const lastChanges = new Map(changes.value.filter((c) => nameOf(c).toLowerCase().includes(q)).map((c) => [objectOf(c), c]));
  for (const [text, c] of [...lastChanges].sort(([, a], [, b]) => b.revision - a.revision).slice(0, 4)) {
    hits.push({ text, note: `${verbOf(c)} ${clock(c.time)}`, go: () => show({ at: momentOf(c) }) });
  }
  return hits;
}

const isOnMap = (name: string) => picture.value?.byName.has(name);

/** select selects a box. If the map of the chosen namespace lacks it, select changes the namespace. */
function select(name: string): void {
  const home = isForeign(name) ? "" : namespaceOf(name);
  show({ ...nothing, party: name, ns: isOnMap(name) ? namespace.value : home });
}

function goTo(at: number): void {
  const half = view.value.range * 500;
  const end = Math.min(now(), at + half);
  show({ at, end: now() - end < 5000 ? 0 : end });
}

const directions: Record<string, number> = { ArrowDown: 1, ArrowUp: -1 };

export function Search() {
  const [words, setWords] = useState("");
  const [open, setOpen] = useState(false);
  const frame = useRef<HTMLDivElement>(null);
  const hits = open ? find(words) : [];
  function take(h?: Hit): void {
    if (!h) return;
    (document.activeElement as HTMLElement).blur();
    h.go();
    setWords("");
  }
  function press(e: KeyboardEvent): void {
    const stops = [...frame.current!.querySelectorAll<HTMLElement>("input, button")];
    const direction = directions[e.key];
    e.stopPropagation(); // the keys of the page do not count here
    if (e.key === "Escape") (e.target as HTMLElement).blur();
    if (!direction) return;
    e.preventDefault();
    stops.at((stops.indexOf(e.target as HTMLElement) + direction) % stops.length)!.focus();
  }
  return (
    <div class="find" role="search" ref={frame} onKeyDown={press} onFocusIn={() => setOpen(true)} onFocusOut={(e) => setOpen(frame.current!.contains(e.relatedTarget as Node))}>
      <input
        id="search"
        type="text"
        value={words}
        placeholder="Workload, name, policy or time"
        aria-label="Search"
        autocomplete="off"
        onInput={(e) => setWords(e.currentTarget.value)}
        onKeyDown={(e) => e.key === "Enter" && take(hits[0])}
      />
      <kbd>/</kbd>
      {open && words.trim() && (
        // A click must not take the focus from the field first: not every browser gives it to a button.
        <ul onMouseDown={(e) => e.preventDefault()}>
          {hits.map((h) => (
            <li key={h.text + h.note}><button onClick={() => take(h)}>{h.text}<small>{h.note}</small></button></li>
          ))}
          {hits.length === 0 && <li class="none">Nothing with this name in the time shown</li>}
        </ul>
      )}
    </div>
  );
}
