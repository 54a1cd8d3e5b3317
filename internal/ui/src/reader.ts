// What the user may see, and whether the login still holds.
import { computed, signal } from "@preact/signals";
import { isRefusal } from "./api-call";
import { about, type About } from "./api-status";
import { namespaceOf } from "./namespace";

export const server = signal<About | null>(null);

/** limit is set if the user sees only some namespaces. */
export const limit = computed(() => server.value?.limit);

/** loginEnded is the reason why the server refuses the user; "" while it does not. */
export const loginEnded = signal("");

/** onlyNamespace is the namespace of a user who sees just one; else "". */
export const onlyNamespace = computed(() => {
  const l = limit.value;
  return l && !l.all && l.namespaces.length === 1 ? l.namespaces[0]! : "";
});

export function seesNamespace(ns: string): boolean {
  const l = limit.value;
  return !l || l.namespaces.includes(ns) || (l.all && ns !== "");
}

/** isForeign tells whether a name on the map belongs to a namespace that the user may not see. */
export function isForeign(name: string): boolean {
  const ns = namespaceOf(name);
  return ns !== "" && !seesNamespace(ns);
}

/** askedAs returns an end of an explanation as `audit why` takes it. For a foreign pod, the explanation has its workload. */
export const askedAs = (end: string): string => (isForeign(end) && !/[ :]/.test(end) ? `workload:${end}` : end);

/** checkLogin asks what the user may see. If that has changed, it loads the page again, which forgets all earlier answers. */
export async function checkLogin(): Promise<void> {
  try {
    const [before, now] = [server.peek(), await about()];
    if (loginEnded.peek() || (before && JSON.stringify(before.limit) !== JSON.stringify(now.limit))) location.reload();
    else if (!before) server.value = now;
  } catch (e) {
    if (isRefusal(e)) loginEnded.value = e.message; // loading the map shows all other problems
  }
}
