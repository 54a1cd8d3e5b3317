// What the user may see, and whether the login still holds.
import { computed, effect, signal } from "@preact/signals";
import { isRefusal } from "./api-call";
import { about, getMayChange, type About } from "./api-status";
import { namespaceOf } from "./namespace";
import { forever, loginKey, watch } from "./query";

// Only a limited reader's status is cheap. The data layer asks again when any call is refused.
const login = watch<About>(() => ({ key: loginKey, fetch: about, isFinal: (a) => !a.limit }));
const rights = watch(() => ({ key: ["rights"], fetch: getMayChange, isFinal: forever }));

export const mayChange = computed(() => rights.value.value === true);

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

/** followLogin loads the page again if what the user may see has changed. That forgets all earlier answers. */
export function followLogin(): void {
  effect(() => {
    const { status, value, error } = login.value;
    if (isRefusal(error)) loginEnded.value = error.message;
    if (status !== "current") return;
    const before = server.peek();
    if (loginEnded.peek() || (before && JSON.stringify(before.limit) !== JSON.stringify(value!.limit))) location.reload();
    else if (!before) server.value = value!;
  });
}
